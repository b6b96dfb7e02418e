<?xml version="1.0"?>
<samlp:Response xmlns:samlp="urn:oasis:names:tc:SAML:2.0:protocol" xmlns:saml="urn:oasis:names:tc:SAML:2.0:assertion" xmlns:xs="http://www.w3.org/2001/XMLSchema" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" ID="_r" Version="2.0" IssueInstant="2030-01-01T00:00:00.123Z" Destination="https://app.example.org/acs" InResponseTo="_q">
  <saml:Issuer>https://sso.example.org/idp</saml:Issuer><Signature xmlns="http://www.w3.org/2000/09/xmldsig#"><SignedInfo><CanonicalizationMethod Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"/><SignatureMethod Algorithm="http://www.w3.org/2001/04/xmldsig-more#rsa-sha256"/><Reference URI="#_r"><Transforms><Transform Algorithm="http://www.w3.org/2000/09/xmldsig#enveloped-signature"/><Transform Algorithm="http://www.w3.org/2001/10/xml-exc-c14n#"><InclusiveNamespaces xmlns="http://www.w3.org/2001/10/xml-exc-c14n#" PrefixList="xs"/></Transform></Transforms><DigestMethod Algorithm="http://www.w3.org/2001/04/xmlenc#sha256"/><DigestValue>MUq8DlfCKjW6YccxE5tqB9VPcaTdK3EVJ0f+2UA+NG0=</DigestValue></Reference></SignedInfo><SignatureValue>hNC9wJvJ2TxacpZpW3WBVE8vobyWcpf6Zyz0QFs+EU/lL19qxk53Ay6Q/4i0k4DU
dbalvPyTE/nEVWTUqq6UsLk8ZIRk79QX670zN5387CyJuCzzLd46Ie4dJxKZVak5
8nm3SulRTPFstb3GnJFT1TgYvYr/UErzm2JlBKmeqEJULANRLcokI3mpWWYVTTst
kgKkhEDrz9IIMRerKWrnRzkNdnCXiF3M+guXmH9HLGk9IBBgFCZYtk0+vrX8lXf1
ZQ8fINm+6nDy4YF499gqVWK+22qTzoO7vQ4y8gswjGlBFqvbLGe6k910+N8md4dM
SSIJW6LGZ+mzR1Gmq+Hv6g==</SignatureValue></Signature>
  <samlp:Status><samlp:StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:Success"/></samlp:Status>
  <saml:EncryptedAssertion><e:EncryptedData xmlns:e="http://www.w3.org/2001/04/xmlenc#" Type="http://www.w3.org/2001/04/xmlenc#Element"><e:EncryptionMethod Algorithm="http://www.w3.org/2009/xmlenc11#aes128-gcm"/><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><e:EncryptedKey><e:EncryptionMethod Algorithm="http://www.w3.org/2001/04/xmlenc#rsa-oaep-mgf1p"/><e:CipherData><e:CipherValue>X5ZOqvXWPJNokxs25zj/zqoG8kl/j/ExOnjKhWyAx/45B6nFSNu44ZXCuIy+n7gv
lZNm/V2M9YBHVSJIfTavEpHj0BWHsNT5FrqEvZAwkQEr9DzR1v6Tcx4sc0ljzk+p
UbDZV9L1BGTE9BkIxef1Vn7k2UxjGL7Zpr21rXMWVJZ/mRmHLCIyLFsSEKEBBTWQ
M4lOGmAtpQZYE4lFSosEWTgYHsJe8l3zpUz/yjnmrA7SjrCxbWM1/PBB97Np3UC4
qRFR/KftH6mq69l3pu8Z9X+vw2sR9yi3+VIHoeM/ZZgaEOW2YGI1R+8iMpUwMxhb
oqIEmDK/gPsjryc893zRRA==</e:CipherValue></e:CipherData></e:EncryptedKey></KeyInfo><e:CipherData><e:CipherValue>SaMnjxTUQUU6o+vvBgfK19SGmmAqVt7Kcv1rwbHdPc8LNeAiACfEwKPXufPdLW5M
lmPhx7igIn1mN/o9LClJhAOFGbJTT4A3H3sEOkgu07QFKUKvGZgXYjEGTgPGKIRu
OyhpMGE8NEroXKBWZv/BS++6sXiiNalEjjkCLMN1EMUtPYekk7bOdSuI8D7ig7tT
lGK5cA1+BoChbi9toY71rgPljwSkUXiUs/oIv94V0TSjzgKHNmVwUUJuANBSLGL7
CXahv4qikVwYUQF5B+Hg/KZazDHFCQqBYYuR8vQRsCeMj6HpEoiGefFDpIqTY/mD
UzbI1zU9L3TgAK+/ObupMY/mDcYzCojk8tlUCmoWZfcFaH8ZQyC1hCl9XzHA7jbP
TZMY2DD0UxCjIWJ4I63AuDCpnpBOJczucKXg+fnsi2NiRd2JKAiaiEaHlaRPpXd7
Rv7dMlxzuOGOQXMsEN7RYP1WUNGu+apUe16uQX1IKzYlQNjRqU1xKWFSgPX0cJcJ
v5O55jSd3+tv4O893zyHB/j59JEGJNDO8H0kw6bR+P0bXbXyGkJq6y9vuRz61B6A
lOKRRmgqR0WsteuRneyrjH2GMogOqQXZdQ4CjpEajwuuqrBRSRxyIwkWyJkjs7lJ
NhhPMNnsGKbi3mQEm6hvSK6urO1KE1b2Acif/tR1FD7EMywUxBluy5l0DCCs43cH
GfJ6cS7zBLpSiwbf+yd+CCsyHoa+NbxtaUNP5NJxfFgI/I/ec/oXPa/Mdw7XZjN9
0OmTtUr8fVjAeXp1U1xYZoBf6JQbdvdwGMKvxU5qA251zYG3cPUBb4VZ8R478891
xMLFV1N0bVjPw6PW24kub0Vwq2ObVTDkz5niHQRla7ZZnTcmkCOg85j+kgC2mWi5
tWmgiXdfOyKToPgSV+lY4LIB0MAWCDjdJA/1Njslu7qzBjr2h5MIf1lbXhEb3rEK
KxWW81U3Ia8LDWoelassBWpmiiiFeE4LO8xePZ8sZBhJ7tSEYTpVLfxAJJp/Gl/c
Hqo4/YrYb/be3kfrFNVjRV5AxN7mXRqCsGrw4tSoqRK5XDbUGtgm9GrLAh6ww+5r
m3eAKenShJjTkpH/06SNPL31KM3ctQtAxVsVUczUiri7nELuO4XYwJPDft9u0nRu
GJ3ibOQLeSz5G+oYuAmkcO7bKEQYM328vypoTtBeob/5L63E66B3i++PJ8FARKnW
4z6g2ta8ee1AN3K2mP9UZq3ZbHVPKyusHhwnmQQO494V0NAaJxeWf+35sxXVHPyw
ri9osJ+6TgyZ7XimIZ9C3YMYZpWpPj7CLWIwqs96uz3emCVskxPt36275lv7QOVk
4TH6Fez8QpzD7QPZr4dN7pUfsN7mKSOnyqMGllV5ttSFAE+LMFpY4PjFUwb2k7MW
1XoLaSW9jmRdsHSD/uMlwefruWJTZewcG51+8kAIzj/vQrPYSOgYPHTDiVa6M2bv
CFLllam1pW0fGJFfIf7+wjo64rMb0cHVqSGgq/jOx+pnJT1II+I3KkUJ8DB++yqT
pS1BO9QcISHbeIUVcorMSmCTq7t6oeZc+a83A8foSoipNHfTqkGim+AHoEpx3Sic
acdMStOJC2NY5F1dOLuyl/K5kz0z5yDhAQppiuhsNfnY5lM2dkF5gSixS+lsk1Um
3NaCs3eGJOpUEHjuyXjm4gogkrGhvX1Jh2XJH6+ZSbC1gCBh6fAYgnpVSk7q52R7
wyB/71sirM1FgKktSgW02IdGc2chcQIx44HD7k9e5ttDJqdrzRTH4GCh6GlqICqZ
/mT9QJNIT+UVTtbDEFokbasouFajSLOIfgC9iggjUMrEtkKoWyGgZOB7/+r4Vd+T
qyz3eAcD4dMBOjdHwDY2lfkEzzJqXU6jLjSghPvWiw9FcqaKZijXStcBnX4+Zb0M
Znm5M1rLcBFUVFCbYFbkt6qQHWXQhd5DOmQf0Oe9Ol4DB9fKSuGrgDCscqjd1tRz
nuT4/au9BQIwUI5CwLAwdCSXk/e6FOlFPa3uKyufrzJidhnFc3xioD9kzPC5vW5m
6YzPNR4j0fXJwDqz8UPNu9z1tVy7lY7il4jRjO6x2/6vsjQ6jqtV/Nec0IO0MBXS
WPjdC2F9LzFkjB257pe5QXXKUACs7V1VwGLNm5aVmJAogBeA1Hb8XVhgsQbd8Y+l
k58+UWLL+VpS2Lxcn/r4aoaoUithudOE5OpzL/PYIbpVa3Fyh/1jAg==</e:CipherValue></e:CipherData></e:EncryptedData></saml:EncryptedAssertion>
</samlp:Response>
