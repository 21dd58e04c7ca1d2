/** The overview of a cluster without VMs: three steps to the first one. A step is ticked when it is done, wherever that was. */
import type { JSX } from "preact";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import { CapacityMap } from "../components/charts/capacity-map.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Code, StatusBadge } from "../components/basics.tsx";
import { hasRoleAnywhere, nodes, canViewCluster, useQuery } from "../client/store.ts";
import { pluralize, formatNames } from "../format/text.ts";

export function GettingStarted(): JSX.Element {
  if (!canViewCluster()) return <FirstVmPrompt />;
  return <Steps />;
}

/** For whoever has nothing to do with nodes. */
function FirstVmPrompt(): JSX.Element {
  return (
    <>
      <h1>You have no VM yet.</h1>
      {hasRoleAnywhere("operator") && (
        <div class="acts">
          <a class="btn main" href="/create">
            Create a VM
          </a>
        </div>
      )}
    </>
  );
}

function Steps(): JSX.Element {
  const images = useQuery<ListImagesResponse__Output>("/images", ["volume", "task"]).value.value?.images ?? [];
  return (
    <>
      <div>
        <h1>{pluralize(nodes.value.length, "node")} and no VM yet.</h1>
        <p class="soft">Three steps lead to the first one, in any order. The page follows what happens.</p>
      </div>
      <CapacityMap nodes={nodes.value} getVms={new Map()} reserved={new Map()} scenario={null} />
      <ol class="begin">
        <Step number={1} title="Add a node" done={nodes.value.length > 1 ? formatNames(nodes.value.map((node) => node.name)) : null}>
          <p class="soft">One is enough to begin. With three, any one of them can die.</p>
          <div class="acts">
            <FormButton role="admin" form={(forms) => forms.addNode()}>
              Add a node
            </FormButton>
          </div>
          <Code text="roost token create" />
        </Step>
        <Step number={2} title="Get an image" done={images.length > 0 ? formatNames(images.map((image) => image.name)) : null}>
          <p class="soft">It is copied to the nodes that need it.</p>
          <div class="acts">
            <a class="btn" href="/images">
              Import an image
            </a>
          </div>
          <Code text="roost image import debian-13" />
        </Step>
        <Step number={3} title="Create a VM" done={null}>
          <p class="soft">Image, size, network and key, on one screen.</p>
          <div class="acts">
            <a class="btn main" href="/create">
              Create a VM
            </a>
          </div>
          <Code text="roost vm create web1 --image debian-13 --ssh-key ~/.ssh/id_ed25519.pub" />
        </Step>
      </ol>
    </>
  );
}

interface StepProps {
  number: number;
  title: string;
  /** What is there already; null: nothing yet. */
  done: string | null;
  children: (JSX.Element | null)[];
}

function Step({ number, title, done, children }: StepProps): JSX.Element {
  return (
    <li>
      <span class="soft">{number}</span>
      <div class="stack">
        <h2>{title}</h2>
        {done === null ? children : <StatusBadge shape="run">{done}</StatusBadge>}
      </div>
    </li>
  );
}
