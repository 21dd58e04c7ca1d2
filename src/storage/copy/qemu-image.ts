export { toQemuImage } from "../../model/storage/qemu-image.ts";
