/** The web page of roost: shows the cluster, and changes it by the same API as everybody else. */
import { render } from "preact";
import type { JSX } from "preact";
import { AppLayout } from "./frame.tsx";
import { Login } from "./login.tsx";
import { Skeleton, ErrorMessage } from "./parts/basics.tsx";
import { interceptLinks } from "./place.ts";
import { phase, problem, start } from "./store.ts";

function App(): JSX.Element {
  if (phase.value === "ready") return <AppLayout />;
  if (phase.value === "out") return <Login />;
  return (
    <main class="alone">
      {problem.value === null ? <Skeleton /> : <ErrorMessage what="The page cannot begin yet." refusal={problem.value} />}
    </main>
  );
}

interceptLinks();
render(<App />, document.body);
void start();
