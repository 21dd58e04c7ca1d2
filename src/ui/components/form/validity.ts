/** Leads the user to what is wrong with a form. */

/**
 * Some inputs can hold text that is no value: a picker with half a name, or a number input with `1e`. They mark themselves invalid.
 * Returns whether the form has no such input. Otherwise the browser points at the first one, which is unfolded for that.
 */
export function reportValidity(form: HTMLFormElement | null): boolean {
  form?.querySelector("input:invalid")?.closest("details")?.setAttribute("open", "");
  return form?.reportValidity() ?? true;
}

/** Brings the first error into view, and focuses its input, or else its message. */
export function focusRefusal(area: HTMLElement | null): void {
  const fault = area?.querySelector<HTMLElement>(".st.bad");
  if (!fault) return;
  fault.closest("details")?.setAttribute("open", "");
  const field = fault.closest(".field");
  const control = field?.querySelector<HTMLElement>("input:checked") ?? field?.querySelector<HTMLElement>("input, select, textarea");
  const target = control ?? fault.closest<HTMLElement>("[role]") ?? fault;
  if (!control && !target.hasAttribute("tabindex")) target.tabIndex = -1;
  target.focus({ preventScroll: true });
  // The edges of the window are covered by the buttons and the task panel.
  fault.scrollIntoView({ block: "center" });
}
