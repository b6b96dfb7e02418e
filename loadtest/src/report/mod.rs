//! Renders run records as an HTML page or as Markdown.
//!
//! A page is self-contained, with no scripts, fonts or network access. All text from a record is
//! escaped.
//!
//! The plots are drawn here because plotting libraries use fixed colors and widths, and scale text
//! with the image. These plots adapt to light and dark mode, to the window and to print.

pub mod escape;
mod footer;
pub mod frame;
pub mod markdown;
pub mod number;
pub mod page;
pub mod plots;
pub mod scale;
mod template;
pub mod wording;

pub use footer::render_footer;
pub use markdown::render_markdown;
pub use page::render_page;
