//! Renders QR codes.

use std::fmt::Write as _;

use qrcodegen::{QrCode, QrCodeEcc};

use crate::SecretText;

/// The white modules around the code that ISO 18004 requires.
const QUIET_ZONE: i32 = 4;

/// The length of the longest path segment, such as `M100 100h100v1h-100z`.
const MAX_RUN_BYTES: usize = 20;

/// Renders text as a QR code in an `svg` element without scripts or styles, always black on white.
/// Screen readers skip it, so the page must also provide the text. Returns `None` if the text is
/// longer than about 2 KiB, which a [`super::TotpSecret::otpauth_uri`] never reaches.
pub fn qr_code_svg(text: &str) -> Option<SecretText> {
    let code = QrCode::encode_text(text, QrCodeEcc::Medium).ok()?;
    let size = code.size() + 2 * QUIET_ZONE;
    let modules = usize::try_from(code.size()).ok()?;
    let max_bytes = 400 + modules * modules.div_ceil(2) * MAX_RUN_BYTES;
    Some(SecretText::build(max_bytes, |svg| {
        // Writing to a string cannot fail.
        let _ = write!(
            svg,
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"240\" height=\"240\" viewBox=\"0 0 {size} {size}\" \
             shape-rendering=\"crispEdges\" aria-hidden=\"true\"><path fill=\"#fff\" d=\"M0 0h{size}v{size}H0z\"/>\
             <path fill=\"#000\" d=\""
        );
        for y in 0..code.size() {
            draw_row(&code, y, svg);
        }
        svg.push_str("\"/></svg>");
    }))
}

/// Draws each run of black modules as one rectangle.
fn draw_row(code: &QrCode, y: i32, svg: &mut String) {
    let mut x = 0;
    while x < code.size() {
        let black = (x..code.size())
            .take_while(|x| code.get_module(*x, y))
            .count();
        if black > 0 {
            let _ = write!(
                svg,
                "M{} {}h{black}v1h-{black}z",
                x + QUIET_ZONE,
                y + QUIET_ZONE
            );
        }
        x += black as i32 + 1;
    }
}
