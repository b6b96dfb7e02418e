200
cache-control: no-store
content-type: application/xml;charset=UTF-8
expires: Thu, 01 Jan 1970 00:00:00 GMT
pragma: no-cache
referrer-policy: same-origin
x-content-type-options: nosniff

<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>
  <cas:authenticationSuccess>
    <cas:user>casuser</cas:user>
    <cas:attributes>
      <cas:authenticationDate>TIME</cas:authenticationDate>
      <cas:longTermAuthenticationRequestTokenUsed>false</cas:longTermAuthenticationRequestTokenUsed>
      <cas:isFromNewLogin>false</cas:isFromNewLogin>
      <cas:credentialType>UsernamePasswordCredential</cas:credentialType>
      <cas:authenticationMethod>Static Credentials</cas:authenticationMethod>
      <cas:successfulAuthenticationHandlers>Static Credentials</cas:successfulAuthenticationHandlers>
      <cas:mail>casuser@example.edu</cas:mail>
      <cas:memberOf>staff</cas:memberOf>
      <cas:memberOf>R&amp;D</cas:memberOf>
    </cas:attributes>
    <cas:proxies>
      <cas:proxy>https://localhost:PORT/pgt</cas:proxy>
    </cas:proxies>
  </cas:authenticationSuccess>
</cas:serviceResponse>
