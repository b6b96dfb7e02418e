//! Verifies the signature of a document that is parsed in chunks.

use aws_lc_rs::digest::Context;

use super::chunks::{CHUNK_BYTES, MetadataChunk, MetadataChunks};
use crate::keys::Certificate;
use crate::namespace::SIGNATURE;
use crate::signature::{
    Sha1Policy, SignatureReference, XmlSignatureError, is_signed, verify_reference,
};

/// Holds a verified `SignedInfo`, and computes the digest of the document that it refers to.
pub(super) struct StreamingVerifier {
    context: Context,
    /// A second digest that includes comments, which some products sign.
    with_comments: Option<Context>,
    reference: SignatureReference,
    signer: Certificate,
    seen_signature: bool,
}

impl StreamingVerifier {
    /// Finds the document's signature. The schema puts it at the start, in the `first` chunk, but
    /// some products append it.
    pub(super) fn for_document(
        text: &str,
        first: &MetadataChunk,
        certificates: &[Certificate],
    ) -> Result<Self, XmlSignatureError> {
        if is_signed(&first.root) {
            return Self::new(first, certificates);
        }
        let mut chunks = MetadataChunks::new(text, CHUNK_BYTES).map_while(Result::ok);
        let chunk = chunks.find(|chunk| is_signed(&chunk.root));
        Self::new(&chunk.ok_or(XmlSignatureError::Unsigned)?, certificates)
    }

    fn new(chunk: &MetadataChunk, certificates: &[Certificate]) -> Result<Self, XmlSignatureError> {
        let mut last_error = XmlSignatureError::NoCertificate;
        for certificate in certificates {
            let candidate = std::slice::from_ref(certificate);
            match verify_reference(&chunk.root, candidate, Sha1Policy::Deny) {
                Ok(reference) => {
                    let context = Context::new(reference.digest_method);
                    return Ok(Self {
                        with_comments: reference.c14n.with_comments.then(|| context.clone()),
                        context,
                        reference,
                        signer: certificate.clone(),
                        seen_signature: false,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Must be called for every chunk in order, including the first.
    pub(super) fn update(&mut self, chunk: &MetadataChunk) -> Result<(), XmlSignatureError> {
        let signature = chunk.root.child(SIGNATURE, "Signature")?;
        if signature.is_some() && std::mem::replace(&mut self.seen_signature, true) {
            return Err(XmlSignatureError::Malformed(
                "the document has two signatures",
            ));
        }
        let prefixes = self.reference.c14n.prefixes();
        let update = |context: &mut Context, comments| {
            context.update(self.reference.signed_prolog(&chunk.root).as_bytes());
            context.update(chunk.canonical(&prefixes, signature, comments).as_bytes());
        };
        update(&mut self.context, false);
        if let Some(context) = &mut self.with_comments {
            update(context, true);
        }
        Ok(())
    }

    /// Returns the signer if the digest matches.
    pub(super) fn finish(self) -> Result<Certificate, XmlSignatureError> {
        let mut contexts = std::iter::once(self.context).chain(self.with_comments);
        if contexts.any(|context| context.finish().as_ref() == self.reference.digest) {
            Ok(self.signer)
        } else {
            Err(XmlSignatureError::DigestMismatch)
        }
    }
}
