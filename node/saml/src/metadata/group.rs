//! Tracks what entities inherit from enclosing `EntitiesDescriptor` groups: validity, registrar and
//! entity attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::chunks::MetadataChunk;
use super::document::{is_entity_or_group, registration_authority};
use super::entity_parser::EntityParser;
use super::{EntityAttributes, METADATA, MetadataError, MetadataValidity};
use crate::xml::{Element, XmlLimits};

/// The properties that an entity inherits from its groups.
#[derive(Clone)]
pub(super) struct GroupContext {
    pub(super) validity: Result<MetadataValidity, MetadataError>,
    pub(super) registrar: Option<String>,
    /// One entry per group that has attributes, innermost first. Thousands of entities may share
    /// them.
    pub(super) attributes: Vec<Arc<EntityAttributes>>,
}

/// Walks the entities in the chunks of one document.
#[derive(Default)]
pub(super) struct GroupWalker {
    /// The last group at each depth. A chunk that continues a group repeats only its tag.
    open: BTreeMap<usize, GroupContext>,
}

impl GroupWalker {
    /// Calls `visitor` for each entity in the next chunk. An error in a group affects only that
    /// group's entities.
    pub(super) fn visit(
        &mut self,
        chunk: &MetadataChunk,
        mut visitor: impl FnMut(&Element, &GroupContext) -> Result<(), MetadataError>,
    ) -> Result<(), MetadataError> {
        let root_context = GroupContext {
            validity: Ok(MetadataValidity::default()),
            registrar: None,
            attributes: Vec::new(),
        };
        self.descend(
            &chunk.root,
            &root_context,
            0,
            chunk.continued_groups,
            &mut visitor,
        )
    }

    /// `continued` is as in [`MetadataChunk`], but relative to this element.
    fn descend(
        &mut self,
        element: &Element,
        parent: &GroupContext,
        depth: usize,
        continued: usize,
        visitor: &mut impl FnMut(&Element, &GroupContext) -> Result<(), MetadataError>,
    ) -> Result<(), MetadataError> {
        if !element.is(METADATA, "EntitiesDescriptor") {
            return visitor(element, parent);
        }
        let resumed = self.open.remove(&depth).filter(|_| continued > 0);
        let mut context = resumed.unwrap_or_else(|| parent.clone());
        context.validity = context
            .validity
            .and_then(|outer| MetadataValidity::parse(element, outer));
        context.registrar = registration_authority(element).or(context.registrar);
        let attributes = EntityParser::default().entity_attributes(element);
        if !attributes.is_empty() && context.attributes.len() < XmlLimits::METADATA.max_depth {
            context.attributes.insert(0, Arc::new(attributes));
        }
        let mut continued = continued.saturating_sub(1);
        for child in element.elements() {
            if is_entity_or_group(child) {
                self.descend(child, &context, depth + 1, continued, visitor)?;
            }
            continued = 0;
        }
        self.open.insert(depth, context);
        Ok(())
    }
}
