<!-- A Shibboleth SP with one application for each service of a federation; the system tests put in the words between @. -->
<SPConfig xmlns="urn:mace:shibboleth:3.0:native:sp:config" clockSkew="180">
  <OutOfProcess logger="/etc/shibboleth/console.logger"/>
  <InProcess logger="/etc/shibboleth/console.logger"/>
  <UnixListener address="@FOLDER@/shibd.sock"/>
  <ApplicationDefaults entityID="https://unused.example.org/shibboleth">
    <Sessions relayState="ss:mem" checkAddress="false" handlerSSL="false" cookieProps="http" redirectLimit="exact">
      <SSO entityID="@IDP@">SAML2</SSO>
      <Handler type="Session" Location="/Session" showAttributeValues="true" contentType="application/json"/>
    </Sessions>
    <Errors supportContact="root@localhost"/>
    <MetadataProvider type="XML" path="@FOLDER@/idp.xml"/>
    <AttributeExtractor type="XML" path="@FOLDER@/attribute-map.xml"/>
    <AttributeFilter type="XML" path="/etc/shibboleth/attribute-policy.xml"/>
    <CredentialResolver type="File" key="@FOLDER@/key.pem" certificate="@FOLDER@/certificate.pem"/>
    @APPLICATIONS@
  </ApplicationDefaults>
  <SecurityPolicyProvider type="XML" path="/etc/shibboleth/security-policy.xml"/>
  <ProtocolProvider type="XML" path="/etc/shibboleth/protocols.xml"/>
</SPConfig>
