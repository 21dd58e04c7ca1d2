/** The parts of the firewall UI that are not forms. */
import type { Page } from "playwright-core";

/** Starts on the Network tab of the VM `guest`, to which the firewall `web` applies. */
export async function checkFirewallViews(page: Page): Promise<void> {
  await page.getByLabel("From", { exact: true }).fill("10.1.2.3");
  await page.getByLabel("Protocol and port").fill("udp/65");
  await page.getByRole("button", { name: "Test connection" }).click();
  await page.getByText("Rule udp/60-70@10.0.0.0/8 of firewall web allows it for guest.").waitFor();
}
