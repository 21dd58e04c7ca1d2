/** The clouds, with the actions that their findings call for. */
import type { JSX } from "preact";
import type { Cloud__Output } from "../../gen/roost/v1/cloud.ts";
import { CLOUD_TRAITS } from "../../model/cloud/cloud.ts";
import { hasRole } from "../client/store.ts";
import { FormButton } from "../components/form/button.tsx";
import { ResourceSection } from "./resources.tsx";

export function Clouds(): JSX.Element {
  return <ResourceSection<Cloud__Output> kind="cloud" isPage refreshOn={["vm"]} actions={(cloud) => <CloudActions cloud={cloud} />} />;
}

function CloudActions({ cloud }: { cloud: Cloud__Output }): JSX.Element {
  const lost = cloud.problem === "" ? cloud.missingVms : cloud.vms;
  return (
    <>
      {CLOUD_TRAITS[cloud.driver].hypervisor && hasRole("admin", null) && (
        <a href={`/clouds/${cloud.name}`}>
          Browse<span class="hear"> cloud {cloud.name}</span>
        </a>
      )}
      {cloud.strays.length > 0 && (
        <FormButton role="admin" form={(forms) => forms.terminateStrays(cloud)}>
          Terminate strays<span class="hear"> of cloud {cloud.name}</span>
        </FormButton>
      )}
      {lost.length > 0 && (
        <FormButton role="admin" form={(forms) => forms.abandonInstances(cloud.name, lost)}>
          Abandon instances<span class="hear"> of cloud {cloud.name}</span>
        </FormButton>
      )}
    </>
  );
}
