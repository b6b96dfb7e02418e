//! Which namespaces the prefixes of an element stand for.

use std::sync::Arc;

pub(super) const XML: &str = "http://www.w3.org/XML/1998/namespace";
const XMLNS: &str = "http://www.w3.org/2000/xmlns/";

/// One declaration. The default namespace has an empty prefix, and no namespace is an empty URI.
#[derive(Clone, Debug)]
pub(super) struct Binding {
    pub(super) prefix: Arc<str>,
    pub(super) uri: Arc<str>,
}

impl Binding {
    /// Nothing if XML does not allow this declaration.
    pub(super) fn new(prefix: &str, uri: &str) -> Option<Self> {
        let allowed = match prefix {
            "xmlns" => false,
            "xml" => uri == XML,
            "" => uri != XML && uri != XMLNS,
            _ => uri != XML && uri != XMLNS && !uri.is_empty(),
        };
        allowed.then(|| Self {
            prefix: prefix.into(),
            uri: uri.into(),
        })
    }
}

/// The declarations of one element, above those of its ancestors. Elements without declarations share their parent's.
#[derive(Debug)]
pub(super) struct Scope {
    parent: Option<Arc<Scope>>,
    own: Vec<Binding>,
    count: usize,
    /// What a name without a prefix has where the default namespace does not apply.
    none: Binding,
}

impl Scope {
    pub(super) fn outermost() -> Arc<Self> {
        let [none, xml] = [("", ""), ("xml", XML)].map(|(prefix, uri)| Binding {
            prefix: prefix.into(),
            uri: uri.into(),
        });
        Arc::new(Self {
            parent: None,
            own: vec![none.clone(), xml],
            count: 0,
            none,
        })
    }

    pub(super) fn inner(parent: &Arc<Self>, own: Vec<Binding>) -> Arc<Self> {
        if own.is_empty() {
            return Arc::clone(parent);
        }
        Arc::new(Self {
            parent: Some(Arc::clone(parent)),
            count: parent.count + own.len(),
            own,
            none: parent.none.clone(),
        })
    }

    /// How many declarations apply, with those that others hide.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn none(&self) -> Binding {
        self.none.clone()
    }

    pub(super) fn find(&self, prefix: &str) -> Option<&Binding> {
        let mut scope = Some(self);
        while let Some(here) = scope {
            if let Some(binding) = here.own.iter().find(|b| &*b.prefix == prefix) {
                return Some(binding);
            }
            scope = here.parent.as_deref();
        }
        None
    }

    /// The declarations that apply. One that hides another comes twice.
    pub(super) fn visible(&self) -> impl Iterator<Item = &Binding> {
        let scopes = std::iter::successors(Some(self), |scope| scope.parent.as_deref());
        let all = scopes.flat_map(|scope| &scope.own);
        all.filter_map(|binding| self.find(&binding.prefix))
    }

    /// What this element declares itself.
    pub(super) fn own(&self) -> &[Binding] {
        &self.own
    }
}
