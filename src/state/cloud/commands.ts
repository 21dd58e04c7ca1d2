/** Commands for clouds. VMs are placed in them by `vm.place`, and their jobs use the ordinary task commands. */
import { flag, type Infer, nullable, object, readonlyList, tagged, text, wholeNumber } from "../../base/schema.ts";
import { instanceSizeSchema } from "../../model/vm/records.ts";
import { vmDefinitionSchema } from "../../model/vm/vm.ts";
import { command } from "../define-command.ts";

export type InstanceObservation = Infer<typeof observation>;
const observation = tagged("kind", {
  /** Committed before the first launch request, so that every later leader knows that an instance may exist. */
  launching: {},
  /** The cloud has refused the launch, so none exists. */
  refused: {},
  /** Instead of a launch: an instance of the VM that a recovered state did not know. */
  found: { id: text, generation: wholeNumber },
  present: { id: text, tunnelEndpoint: nullable(text) },
  /** Outside of any job, while the VM had the claim of this generation. */
  stopped: { claimGeneration: wholeNumber },
  /** Outside of any job, while the VM had no claim and this generation. */
  started: { vmGeneration: wholeNumber },
  resized: { size: instanceSizeSchema },
  terminated: {},
});

const BY_LEADER = { byLeader: true };

export const CLOUD_COMMANDS = {
  /** `generation` is that of the VM's instance. */
  "cloud.observe": command({ vmId: text, generation: wholeNumber, observed: observation }, BY_LEADER),
  /** The fields of the cloud's row. */
  "cloud.report": command({ cloudId: text, problem: nullable(text), strays: readonlyList(text), missing: readonlyList(text) }, BY_LEADER),
  "cloud.report-devices": command({ cloudId: text, problem: nullable(text), resources: readonlyList(text) }, BY_LEADER),
  /** Has the leader terminate these strays. */
  "cloud.terminate-strays": command({ cloudId: text, ids: readonlyList(text) }),
  /** Creates a VM for each of these existing instances. */
  "cloud.adopt": command({
    cloudId: text,
    vms: readonlyList(object({ id: text, definition: vmDefinitionSchema, instanceId: text, isRunning: flag })),
  }),
  /** An operator confirms that the instances of these VMs are gone, although the cloud does not. */
  "cloud.abandon": command({ cloudId: text, vmIds: readonlyList(text) }),
};
