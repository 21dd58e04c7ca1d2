/** A secret that is shown only once would be lost if its dialog closed while the request is in flight, or by a stray Escape. */

/** Pass this to the dialog's `close` to close it although it is held. */
export const RELEASE = "release";

/** Returns the dialog's handlers. Browsers let a second Escape close a dialog regardless, so it is then opened again. */
export function holdOpen(isHeld: () => boolean, closed: () => void): Record<"onCancel" | "onClose", (event: Event) => void> {
  return {
    onCancel: (event) => void (isHeld() && event.preventDefault()),
    onClose({ currentTarget }) {
      const dialog = currentTarget as HTMLDialogElement;
      if (isHeld() && dialog.returnValue !== RELEASE) dialog.showModal();
      else closed();
    },
  };
}
