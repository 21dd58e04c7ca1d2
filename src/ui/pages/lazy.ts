/** The pages that are loaded after the first one is drawn, so that the first one is small. */
export { Alerts } from "./alerts.tsx";
export { Audit } from "./access/audit-log.tsx";
export { CreateVm } from "./vm/create.tsx";
export { Images } from "./storage/images.tsx";
export { Networks, Resources, Vdcs } from "./resources.tsx";
export { Policies } from "./policies.tsx";
export { Pools } from "./storage/pools.tsx";
export { Settings } from "./settings.tsx";
export { Trash } from "./vm/trash.tsx";
export { Users } from "./access/users.tsx";
export { Volumes } from "./storage/volumes.tsx";
export { WhatIf } from "./ha/what-if.tsx";
