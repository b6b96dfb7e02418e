//! Verifies the signature over a document that is read in pieces.

use aws_lc_rs::digest::Context;

use super::pieces::{LENGTH, Piece, Pieces};
use crate::keys::Certificate;
use crate::namespace::SIGNATURE;
use crate::signature::{Error, Reference, Sha1, is_signed, verify_reference};

/// A signature whose maker is known, while the text that it covers is still coming.
pub(super) struct Signed {
    context: Context,
    /// The same for the text with comments, which some products sign.
    with_comments: Option<Context>,
    reference: Reference,
    signer: Certificate,
    /// Whether a piece so far had the signature.
    is_passed: bool,
}

impl Signed {
    /// Finds the signature of a text with this first piece. The schema wants it there, and some products append it.
    pub(super) fn find(
        text: &str,
        first: &Piece,
        certificates: &[Certificate],
    ) -> Result<Self, Error> {
        if is_signed(&first.root) {
            return Self::new(first, certificates);
        }
        let mut pieces = Pieces::new(text, LENGTH).map_while(Result::ok);
        let piece = pieces.find(|piece| is_signed(&piece.root));
        Self::new(&piece.ok_or(Error::Unsigned)?, certificates)
    }

    fn new(piece: &Piece, certificates: &[Certificate]) -> Result<Self, Error> {
        let mut refusal = Error::NoCertificate;
        for certificate in certificates {
            let one = std::slice::from_ref(certificate);
            match verify_reference(&piece.root, one, Sha1::Refused) {
                Ok(reference) => {
                    let context = Context::new(reference.method);
                    return Ok(Self {
                        with_comments: reference.form.comments.then(|| context.clone()),
                        context,
                        reference,
                        signer: certificate.clone(),
                        is_passed: false,
                    });
                }
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }

    /// Takes each piece in order, also the first.
    pub(super) fn add(&mut self, piece: &Piece) -> Result<(), Error> {
        let signature = piece.root.child(SIGNATURE, "Signature")?;
        if signature.is_some() && std::mem::replace(&mut self.is_passed, true) {
            return Err(Error::Shape("the document has two signatures"));
        }
        let prefixes = self.reference.form.prefixes();
        let update = |context: &mut Context, comments| {
            context.update(self.reference.before(&piece.root).as_bytes());
            context.update(piece.canonical(&prefixes, signature, comments).as_bytes());
        };
        update(&mut self.context, false);
        if let Some(context) = &mut self.with_comments {
            update(context, true);
        }
        Ok(())
    }

    /// Returns who signed, if the pieces were the signed document.
    pub(super) fn finish(self) -> Result<Certificate, Error> {
        let mut contexts = std::iter::once(self.context).chain(self.with_comments);
        if contexts.any(|context| context.finish().as_ref() == self.reference.digest) {
            Ok(self.signer)
        } else {
            Err(Error::Changed)
        }
    }
}
