//! Records of runs as one page for a browser, and as Markdown.
//!
//! The modules: `page` (the HTML page), `template` (how its markup is filled), `markdown` (the summary), `plots` (the choice of
//! plots), [`frame`] (how a plot is drawn), [`scale`] (axes and ticks), [`number`] and [`wording`] (texts for both), `closing` (the
//! last lines on a terminal), [`escape`] (so that texts of a record cannot become markup).
//!
//! The plots are drawn here, because plot libraries use fixed colours, fixed widths and letters
//! that shrink with the picture. These plots adapt to light and dark mode, to the width, and to
//! paper.
//!
//! Promises: a page is complete in itself, without scripts, network or fonts; no text of a record
//! can add markup. Does not: judge; the record contains its verdict.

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
