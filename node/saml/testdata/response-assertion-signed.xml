<?xml version="1.0"?>
<samlp:Response xmlns:samlp="urn:oasis:names:tc:SAML:2.0:protocol" xmlns:saml="urn:oasis:names:tc:SAML:2.0:assertion" xmlns:xs="http://www.w3.org/2001/XMLSchema" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" ID="_r" Version="2.0" IssueInstant="2030-01-01T00:00:00.123Z" Destination="https://app.example.org/acs" InResponseTo="_q">
  <saml:Issuer>https://sso.example.org/idp</saml:Issuer><!--_r-->
  <samlp:Status><samlp:StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:Success"/></samlp:Status>
  <saml:Assertion ID="_a" Version="2.0" IssueInstant="2030-01-01T00:00:00Z">
    <saml:Issuer>https://sso.example.org/idp</saml:Issuer><Signature xmlns="http://www.w3.org/2000/09/xmldsig#"><SignedInfo><CanonicalizationMethod Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"/><SignatureMethod Algorithm="http://www.w3.org/2001/04/xmldsig-more#rsa-sha256"/><Reference URI="#_a"><Transforms><Transform Algorithm="http://www.w3.org/2000/09/xmldsig#enveloped-signature"/><Transform Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"><InclusiveNamespaces xmlns="http://www.w3.org/2001/10/xml-exc-c14n#" PrefixList="xs"/></Transform></Transforms><DigestMethod Algorithm="http://www.w3.org/2001/04/xmlenc#sha256"/><DigestValue>x2cxd6EKLCnFxh8GKQEmZynZuRNvZxDCg8NByAEl+io=</DigestValue></Reference></SignedInfo><SignatureValue>uHE7b4LHSdjBKlSmjErHuVe+RJ+De69PTpPhe4ntBpiytu7XSxK2QN1utRqNaeZU
qDx9PcqrXqFOotDJgrT/RbzovrCIOAW2n0Dm13msu2arJN6exYuB2osFF/Ytsic+
Tapjcv/j5t1lyrCBm5ZeIcpK40ckxNN8EqbLonmn6nSOhn9wKE4LUZDsfxaMxQG/
4tcruEIH3JgA7nYbPrCVun+tlKWPMuaLPRcIJEEjRVrpqtOsMJbhDGRMCyd9RJ3j
IFPq1w38D/hp2MwQhCQKTlwgS8uKM4V3pwL9+tbtrnXioyMU6yacF4+CMlM6nGf5
+STHHCh+lTrIv8NVJZeG0Q==</SignatureValue></Signature>
    <saml:Subject>
      <saml:NameID Format="urn:example:format" NameQualifier="urn:example:idp" SPNameQualifier="urn:example:sp">alice@example.org.example.net</saml:NameID>
      <saml:SubjectConfirmation Method="urn:oasis:names:tc:SAML:2.0:cm:bearer">
        <saml:SubjectConfirmationData InResponseTo="_q" NotOnOrAfter="2030-01-01T00:05:00Z" Recipient="https://app.example.org/acs"/>
      </saml:SubjectConfirmation>
    </saml:Subject>
    <saml:Conditions NotBefore="2030-01-01T00:00:00Z" NotOnOrAfter="2030-01-01T01:10:00Z">
      <saml:AudienceRestriction>
        <saml:Audience>https://other.example.org</saml:Audience>
        <saml:Audience>https://app.example.org/sp</saml:Audience>
      </saml:AudienceRestriction>
    </saml:Conditions>
    <saml:AuthnStatement AuthnInstant="2029-12-31T22:00:00Z" SessionIndex="_s" SessionNotOnOrAfter="2030-01-01T08:00:00Z">
      <saml:AuthnContext><saml:AuthnContextClassRef>urn:example:password</saml:AuthnContextClassRef></saml:AuthnContext>
    </saml:AuthnStatement>
    <saml:AttributeStatement>
      <saml:Attribute Name="urn:example:mail" FriendlyName="mail">
        <saml:AttributeValue xsi:type="xs:string">alice@example.org.example.net</saml:AttributeValue>
      </saml:Attribute>
      <saml:Attribute Name="urn:example:targeted">
        <saml:AttributeValue> <saml:NameID NameQualifier="https://other.example.org">7f3a</saml:NameID> </saml:AttributeValue>
      </saml:Attribute>
    </saml:AttributeStatement>
  </saml:Assertion>
</samlp:Response>
