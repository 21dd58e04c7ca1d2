/** A button that opens one of the forms of ../forms. */
import { effect, signal } from "@preact/signals";
import type { JSX } from "preact";
import { ApiError, toApiError } from "../../client/api.ts";
import type * as Forms from "../../forms/all.ts";
import type { Form } from "../../forms/form.ts";
import { path } from "../../router.ts";
import { Action, type ActionProps, ErrorMessage } from "../basics.tsx";
import { suggestions } from "../../client/suggestions.ts";
import { waitForVms } from "../../client/store.ts";
import { focusRefusal } from "./validity.ts";

/** The frame renders the open dialog, so it survives an event that removes its button. */
export const openForm = signal<JSX.Element | null>(null);
effect(() => void (path.value, (openForm.value = null)));

export type FormSelector = (forms: typeof Forms) => Form | Promise<Form>;

type FormButtonProps = Omit<ActionProps, "onClick"> & { form: FormSelector };

export function FormButton({ form, ...action }: FormButtonProps): JSX.Element {
  return <Action {...action} onClick={() => void showForm(form)} />;
}

/** @param what for screen readers: `image debian` */
export function DeleteButton({ what, ...props }: Omit<FormButtonProps, "children"> & { what: string }): JSX.Element {
  return (
    <FormButton {...props}>
      Delete<span class="hear"> {what}</span>
    </FormButton>
  );
}

/** A link in a hint also opens the form for its command, if there is one. Call it after `interceptLinks`, which opens the link's page. */
export function interceptHints(): void {
  addEventListener("click", ({ target, defaultPrevented }) => {
    const suggestion = suggestions.get((target instanceof Element && target.closest("a")?.dataset["command"]) || "");
    if (suggestion !== undefined && defaultPrevented) void showForm((forms) => forms.findSuggestedForm(suggestion));
  });
}

export async function showForm(choose: (forms: typeof Forms) => Form | Promise<Form | null>): Promise<void> {
  const page = path.peek();
  try {
    const forms = await import("../../forms/all.ts").catch(() => {
      throw new ApiError(0, "The node is unreachable or has been upgraded.", { hint: "Reload the page." });
    });
    await waitForVms();
    const chosen = await choose(forms);
    if (chosen === null) return;
    const form = await forms.loadPickers(chosen);
    if (path.peek() !== page) return;
    const closed = (): void => {
      if (openForm.value === dialog) openForm.value = null;
    };
    const dialog = <forms.FormDialog key={form} form={form} closed={closed} />;
    openForm.value = dialog;
  } catch (error) {
    openForm.value = (
      <div key={error} ref={focusRefusal}>
        <ErrorMessage what="Could not open the form." error={toApiError(error)} />
      </div>
    );
  }
}
