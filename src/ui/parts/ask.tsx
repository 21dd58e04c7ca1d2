/** A button that opens one of the forms of ../forms. */
import { effect, signal } from "@preact/signals";
import type { JSX } from "preact";
import { Refusal } from "../api.ts";
import type * as Forms from "../forms/all.ts";
import type { Form } from "../forms/form.ts";
import { path } from "../place.ts";
import { Action, type ActionProps, Refused } from "./basics.tsx";

/** The frame draws it. So it stays when an event takes its button away. */
export const openForm = signal<JSX.Element | null>(null);
effect(() => void (path.value, (openForm.value = null)));

type Choice = (forms: typeof Forms) => Form | Promise<Form>;

type AskProps = Omit<ActionProps, "onClick"> & { form: Choice };

export function Ask({ form, ...action }: AskProps): JSX.Element {
  return <Action {...action} onClick={() => void ask(form)} />;
}

/** @param what for those who hear the page: `image debian` */
export function Deleting({ what, ...props }: Omit<AskProps, "children"> & { what: string }): JSX.Element {
  return (
    <Ask {...props}>
      Delete<span class="hear"> {what}</span>
    </Ask>
  );
}

export async function ask(choose: Choice): Promise<void> {
  try {
    const forms = await import("../forms/all.ts").catch(() => {
      throw new Refusal(0, "The node does not answer, or has another version now.", { hint: "Load the page again." });
    });
    const form = await choose(forms);
    const closed = (): void => {
      if (openForm.value === dialog) openForm.value = null;
    };
    const dialog = <forms.FormDialog key={form} form={form} closed={closed} />;
    openForm.value = dialog;
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    openForm.value = <Refused what="The form could not be opened." refusal={error} />;
  }
}
