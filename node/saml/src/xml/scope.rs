//! Resolves namespace prefixes.

use std::sync::Arc;

pub(super) const XML_URI: &str = "http://www.w3.org/XML/1998/namespace";
const XMLNS_URI: &str = "http://www.w3.org/2000/xmlns/";

/// A namespace declaration. An empty prefix is the default namespace, and an empty URI means no
/// namespace.
#[derive(Clone, Debug)]
pub(super) struct NamespaceBinding {
    pub(super) prefix: Arc<str>,
    pub(super) uri: Arc<str>,
}

impl NamespaceBinding {
    /// Returns `None` if XML forbids this declaration.
    pub(super) fn new(prefix: &str, uri: &str) -> Option<Self> {
        let allowed = match prefix {
            "xmlns" => false,
            "xml" => uri == XML_URI,
            "" => uri != XML_URI && uri != XMLNS_URI,
            _ => uri != XML_URI && uri != XMLNS_URI && !uri.is_empty(),
        };
        allowed.then(|| Self {
            prefix: prefix.into(),
            uri: uri.into(),
        })
    }
}

/// The declarations of one element, linked to those of its ancestors. An element without
/// declarations shares its parent's scope.
#[derive(Debug)]
pub(super) struct NamespaceScope {
    parent: Option<Arc<NamespaceScope>>,
    declarations: Vec<NamespaceBinding>,
    count: usize,
    /// The binding of unprefixed attributes, to which the default namespace does not apply.
    no_namespace: NamespaceBinding,
}

impl NamespaceScope {
    pub(super) fn root() -> Arc<Self> {
        let [no_namespace, xml] =
            [("", ""), ("xml", XML_URI)].map(|(prefix, uri)| NamespaceBinding {
                prefix: prefix.into(),
                uri: uri.into(),
            });
        Arc::new(Self {
            parent: None,
            declarations: vec![no_namespace.clone(), xml],
            count: 0,
            no_namespace,
        })
    }

    pub(super) fn nested(parent: &Arc<Self>, declarations: Vec<NamespaceBinding>) -> Arc<Self> {
        if declarations.is_empty() {
            return Arc::clone(parent);
        }
        Arc::new(Self {
            parent: Some(Arc::clone(parent)),
            count: parent.count + declarations.len(),
            declarations,
            no_namespace: parent.no_namespace.clone(),
        })
    }

    /// Returns the number of declarations in scope, including shadowed ones.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn no_namespace(&self) -> NamespaceBinding {
        self.no_namespace.clone()
    }

    pub(super) fn find(&self, prefix: &str) -> Option<&NamespaceBinding> {
        let mut scope = Some(self);
        while let Some(current) = scope {
            if let Some(binding) = current.declarations.iter().find(|b| &*b.prefix == prefix) {
                return Some(binding);
            }
            scope = current.parent.as_deref();
        }
        None
    }

    /// Returns the declarations in effect. One that shadows another is returned twice.
    pub(super) fn visible(&self) -> impl Iterator<Item = &NamespaceBinding> {
        let scopes = std::iter::successors(Some(self), |scope| scope.parent.as_deref());
        let bindings = scopes.flat_map(|scope| &scope.declarations);
        bindings.filter_map(|binding| self.find(&binding.prefix))
    }

    /// Returns the element's own declarations.
    pub(super) fn declarations(&self) -> &[NamespaceBinding] {
        &self.declarations
    }
}
