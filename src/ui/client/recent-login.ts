/** Some requests need a recent login. They ask for one here, and layout/login-prompt.tsx answers. */
import { signal } from "@preact/signals";

/** Set while a login is being asked for. */
export const pendingLogin = signal<PromiseWithResolvers<boolean> | null>(null);
/** Counts the logins since the page was loaded, so that what was refused can be tried again. */
export const loginCount = signal(0);

/** Returns whether the user has logged in. */
export function askForLogin(): Promise<boolean> {
  pendingLogin.value ??= Promise.withResolvers();
  return pendingLogin.value.promise;
}

export function endLoginPrompt(hasLoggedIn: boolean): void {
  if (hasLoggedIn) loginCount.value++;
  pendingLogin.value?.resolve(hasLoggedIn);
  pendingLogin.value = null;
}
