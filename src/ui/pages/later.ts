/** The pages that are loaded after the first one is drawn, so that the first one is small (WEB-1). */
export { Alerts } from "./alerts.tsx";
export { Audit } from "./audit.tsx";
export { CreateVm } from "./create.tsx";
export { Images } from "./images.tsx";
export { Networks, Resources, Vdcs } from "./resources.tsx";
export { Policies } from "./policies.tsx";
export { Pools } from "./pools.tsx";
export { Settings } from "./settings.tsx";
export { Trash } from "./trash.tsx";
export { Users } from "./users.tsx";
export { Volumes } from "./volumes.tsx";
export { WhatIf } from "./what-if.tsx";
