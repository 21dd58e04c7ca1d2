/** Pages that are loaded after the first render, to keep the initial download small. */
export { Account } from "./access/account.tsx";
export { Alerts } from "./alerts.tsx";
export { Audit } from "./access/audit-log.tsx";
export { CreateVm } from "./vm/create.tsx";
export { Failovers } from "./ha/failovers.tsx";
export { Images } from "./storage/images.tsx";
export { Networks, Resources, Vdcs } from "./resources.tsx";
export { NodePage } from "./node/detail.tsx";
export { Policies } from "./policies.tsx";
export { Pools } from "./storage/pools.tsx";
export { ProofPage } from "./ha/proof.tsx";
export { Settings } from "./settings.tsx";
export { TaskList } from "./task/list.tsx";
export { TaskPage } from "./task/detail.tsx";
export { Trash } from "./vm/trash.tsx";
export { Users } from "./access/users.tsx";
export { Volumes } from "./storage/volumes.tsx";
export { WhatIf } from "./ha/what-if.tsx";
