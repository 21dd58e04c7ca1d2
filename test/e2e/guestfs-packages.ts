/** Import this before test/support/real/private-network.ts, because installing needs the network. */
import { globSync } from "node:fs";
import { installPackages } from "../support/real/packages.ts";

// libguestfs boots one of the host's kernels, and a container has none.
const kernel = globSync("/boot/vmlinu*").length === 0 ? ["linux-image-amd64"] : [];
installPackages(["libguestfs-perl", "libguestfs-xfs", "guestfish", ...kernel]);
