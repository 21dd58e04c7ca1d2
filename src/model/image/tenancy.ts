/** Which vdcs an image is for. Pure. */
import { DEFAULT_VDC } from "../vm/vm.ts";

/** Whether a VM in `vdc` may refer to the image by its name. The images of the vdc `default` are public. */
export function canUseImage(image: { vdc: string }, vdc: string): boolean {
  return image.vdc === DEFAULT_VDC || image.vdc === vdc;
}
