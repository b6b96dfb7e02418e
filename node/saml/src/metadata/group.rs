//! What an entity inherits from the `EntitiesDescriptor` groups around it: validity, registrar and entity attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::parts::Parts;
use super::pieces::Piece;
use super::source::{is_part, registrar};
use super::{EntityAttributes, Error, METADATA, Validity};
use crate::xml::{Element, Limits};

/// What the groups around an entity say about it.
#[derive(Clone)]
pub(super) struct Around {
    pub(super) validity: Result<Validity, Error>,
    pub(super) registrar: Option<String>,
    /// Of each group that has some, the nearest first. Thousands of entities share them.
    pub(super) attributes: Vec<Arc<EntityAttributes>>,
}

/// Finds the entities in the pieces of one document.
#[derive(Default)]
pub(super) struct Groups {
    /// The last group at each depth: a piece repeats only the tags of the groups that it continues.
    open: BTreeMap<usize, Around>,
}

impl Groups {
    /// Gives each entity of the next piece to `take`. A mistake in a group costs only what is in it.
    pub(super) fn visit(
        &mut self,
        piece: &Piece,
        mut take: impl FnMut(&Element, &Around) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let top = Around {
            validity: Ok(Validity::default()),
            registrar: None,
            attributes: Vec::new(),
        };
        self.descend(&piece.root, &top, 0, piece.continued, &mut take)
    }

    /// `continued` is as in [`Piece`], from this element on.
    fn descend(
        &mut self,
        element: &Element,
        around: &Around,
        depth: usize,
        continued: usize,
        take: &mut impl FnMut(&Element, &Around) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !element.is(METADATA, "EntitiesDescriptor") {
            return take(element, around);
        }
        let known = self.open.remove(&depth).filter(|_| continued > 0);
        let mut inside = known.unwrap_or_else(|| around.clone());
        inside.validity = inside
            .validity
            .and_then(|outer| Validity::read(element, outer));
        inside.registrar = registrar(element).or(inside.registrar);
        let attributes = Parts::default().entity_attributes(element);
        if !attributes.is_empty() && inside.attributes.len() < Limits::METADATA.depth {
            inside.attributes.insert(0, Arc::new(attributes));
        }
        let mut continued = continued.saturating_sub(1);
        for child in element.elements() {
            if is_part(child) {
                self.descend(child, &inside, depth + 1, continued, take)?;
            }
            continued = 0;
        }
        self.open.insert(depth, inside);
        Ok(())
    }
}
