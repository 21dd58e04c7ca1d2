/** Entry point of the web UI, an ordinary client of the REST API. */
import { type JSX, render } from "preact";
import { runInBackground } from "../base/failures.ts";
import { AppLayout } from "./layout/frame.tsx";
import { guardLinks } from "./layout/link-guard.ts";
import { interceptHints } from "./components/form/button.tsx";
import { Login } from "./layout/login.tsx";
import { AllDatacentersLink, Skeleton, ErrorMessage } from "./components/basics.tsx";
import { reportRefusal } from "./components/late-refusals.ts";
import { interceptLinks } from "./router.ts";
import { phase, problem, start } from "./client/store.ts";
import { datacenter } from "./client/datacenter.ts";
import { interceptDownloads } from "./client/downloads.ts";

function App(): JSX.Element {
  if (phase.value === "ready") return <AppLayout />;
  if (phase.value === "out") return <Login />;
  return (
    <main class="alone">
      {problem.value === null ? <Skeleton /> : <ErrorMessage what="Could not load the web UI." error={problem.value} />}
      {datacenter !== "" && <AllDatacentersLink />}
    </main>
  );
}

interceptLinks();
interceptDownloads((error) => reportRefusal({ what: "Could not start the download.", error }));
interceptHints();
guardLinks();
render(<App />, document.body);
runInBackground("starting", start());
