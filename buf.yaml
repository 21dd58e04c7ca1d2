version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  # The peer protocol is not part of the public API. Its streams are named for what they carry, and renaming its service would break rolling upgrades.
  ignore_only:
    PACKAGE_DIRECTORY_MATCH:
      - proto/internal
    SERVICE_SUFFIX:
      - proto/internal
    RPC_REQUEST_STANDARD_NAME:
      - proto/internal
    RPC_RESPONSE_STANDARD_NAME:
      - proto/internal
breaking:
  use:
    - PACKAGE
  # Nodes of different feature levels must not understand each other's streams (docs/design/upgrades.md).
  ignore_only:
    RPC_NO_DELETE:
      - proto/internal
