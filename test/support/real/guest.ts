/** The guest of 512 bytes. The binary contains it for `roost driver test`. */
export { GUEST_UP, guestDisk } from "../../../src/hypervisor/contract/guest.ts";
