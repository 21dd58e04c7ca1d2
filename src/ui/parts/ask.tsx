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

export function Ask({ form, ...action }: Omit<ActionProps, "onClick"> & { form: Choice }): JSX.Element {
  return <Action {...action} onClick={() => void open(form)} />;
}

async function open(choose: Choice): Promise<void> {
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
