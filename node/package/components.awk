# Makes a list of components (CycloneDX 1.5) from Cargo.lock and the lines `NAME vVERSION ...|LICENCE` of `cargo tree`.
BEGIN {
  printf "{\n  \"bomFormat\": \"CycloneDX\",\n  \"specVersion\": \"1.5\",\n  \"version\": 1,\n"
  printf "  \"metadata\": {\"timestamp\": \"%s\", \"component\": {\"type\": \"application\", ", made
  printf "\"name\": \"castor\", \"version\": \"%s\"}},\n  \"components\": [", version
}
FILENAME == "Cargo.lock" {
  if (/^name = /) name = $3
  if (/^version = /) release = $3
  if (/^checksum = /) checksum[name release] = $3
  next
}
# A blank line stands between the two programs.
NF {
  split($0, parts, "|")
  split(parts[1], crate, " ")
  release = substr(crate[2], 2)
  address = "pkg:cargo/" crate[1] "@" release
  # An older way to write it.
  gsub(/ *\/ */, " OR ", parts[2])
  printf "%s\n    {\"type\": \"library\", \"bom-ref\": \"%s\", \"name\": \"%s\", \"version\": \"%s\", \"purl\": \"%s\"", \
    separator, address, crate[1], release, address
  if (parts[2] != "") printf ", \"licenses\": [{\"expression\": \"%s\"}]", parts[2]
  sum = checksum["\"" crate[1] "\"" "\"" release "\""]
  if (sum != "") printf ", \"hashes\": [{\"alg\": \"SHA-256\", \"content\": %s}]", sum
  printf "}"
  separator = ","
}
END { print "\n  ]\n}" }
