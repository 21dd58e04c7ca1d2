/** Sends the changes of every form and button, so that each is sent once and shows how it ended. */
import { useSignal } from "@preact/signals";
import type { JSX, RefObject } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { runInBackground } from "../../../base/failures.ts";
import { type ApiError, toApiError } from "../../client/api.ts";
import { noteResult } from "../../client/results.ts";
import { CancelledError } from "../../client/transfers.ts";
import { navigate } from "../../router.ts";
import { ErrorMessage } from "../basics.tsx";
import { type Refusal, useIsGone, useLateRefusals } from "../late-refusals.ts";
import { focusRefusal, reportValidity } from "./validity.ts";

export interface Outcomes {
  /** `Could not restore web1.` */
  failed: string;
  /** For the task panel. null: the page shows the result itself. */
  done: string | null;
}

interface FormProps {
  ref: RefObject<HTMLFormElement | null>;
  onSubmit: (event: Event) => void;
  onClick: (event: Event) => void;
}

export interface Submitter {
  /**
   * `act` returns the API's response, whose warnings and object go to the task panel. If it throws, the refusal gets the focus, or goes to the
   * panel once the component is gone. While it runs, the same action is not started again.
   * @returns whether it has succeeded
   */
  run: (outcomes: Outcomes, act: () => Promise<unknown>) => Promise<boolean>;
  isBusy: boolean;
  /** Why the last run failed. */
  error: ApiError | null;
  /** Its message, for a component that does not show `error` in another way. */
  refused: JSX.Element | null;
  /** Its violation of an API field. */
  findFieldError: (field: RegExp) => string | undefined;
  /** The properties of the `form` element. While it is blocked, Enter and its main button lead to what is wrong. */
  bindForm: (blocked: string | null, submit: () => Promise<unknown>) => FormProps;
  /** Opens a page, unless the user has moved on meanwhile. */
  redirect: (href: string) => void;
}

export function useSubmit(): Submitter {
  const form = useRef<HTMLFormElement>(null);
  const message = useRef<HTMLDivElement>(null);
  const last = useSignal<Refusal | null>(null);
  const running = useSignal<ReadonlyMap<string, Promise<boolean>>>(new Map());
  const isGone = useIsGone();
  const reportIfGone = useLateRefusals();
  const isBusy = running.value.size > 0;
  // A busy form may have disabled its fields.
  useLayoutEffect(() => void (last.value !== null && !isBusy && focusRefusal(form.current ?? message.current)), [last.value, isBusy]);
  const attempt: Submitter["run"] = async ({ failed, done }, act) => {
    if (!reportValidity(form.current)) return false;
    last.value = null;
    try {
      const response = await act();
      if (done !== null) noteResult(done, response);
      return true;
    } catch (error) {
      if (error instanceof CancelledError) return false;
      last.value = { what: failed, error: toApiError(error) };
      reportIfGone(last.value);
      return false;
    }
  };
  const error = last.value?.error ?? null;
  return {
    run(outcomes, act) {
      const key = outcomes.failed;
      const forget = (): void => void (running.value = new Map([...running.value].filter(([other]) => other !== key)));
      const work = running.value.get(key) ?? attempt(outcomes, act).finally(forget);
      running.value = new Map(running.value).set(key, work);
      return work;
    },
    isBusy,
    error,
    refused: last.value && (
      <div ref={message}>
        <ErrorMessage {...last.value} />
      </div>
    ),
    findFieldError: (pattern) => error?.fields.find(({ field }) => pattern.test(field))?.message,
    bindForm: (blocked, submit) => ({
      ref: form,
      onSubmit(event) {
        event.preventDefault();
        if (blocked !== null) focusRefusal(form.current);
        else if (running.value.size === 0) runInBackground("submitting a form", submit());
      },
      onClick({ target }) {
        if (blocked !== null && (target as Element).closest("button.main") !== null) focusRefusal(form.current);
      },
    }),
    redirect: (href) => void (isGone() || navigate(href)),
  };
}
