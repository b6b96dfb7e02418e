503
cache-control: no-store
content-type: application/xml;charset=UTF-8
expires: Thu, 01 Jan 1970 00:00:00 GMT
pragma: no-cache
referrer-policy: same-origin
retry-after: 5
x-content-type-options: nosniff

<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>
  <cas:proxyFailure code="INTERNAL_ERROR">No proxy ticket can be issued at the moment; try again</cas:proxyFailure>
</cas:serviceResponse>
