---
namespace: castor
name: cluster
version: 0.4.0
readme: README.md
authors:
  - The Castor contributors
description: A cluster of Castor, the single sign-on server, with its proxies and its monitoring.
license:
  - MIT
  - Apache-2.0
tags: [security, authentication, sso, cas]
# Where your copy of the source is.
repository: https://git.example.org/castor
build_ignore: [inventories]
