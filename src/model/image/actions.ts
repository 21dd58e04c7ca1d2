/** The actions on an image (model/action.ts). */
import type { Actions } from "../action.ts";

export const IMAGE_ACTIONS = {
  DeleteImage: {
    verb: "delete",
    description: "Delete unused images",
    route: "DELETE /images/{image}",
    permission: "operator",
    risk: "destroys",
    command: ({ id, name }) => ({ type: "image.delete", name, ...(id !== undefined && { ifId: id }) }),
    confirm: ({ name }) => `Image ${name} will be deleted permanently. VMs created from it keep their disks.`,
    report: () => "deleted",
    reportProgress: (taskIds) => `deleting (${taskIds.join(", ")})`,
    form: ({ name }) => ({ title: `Delete image ${name}`, about: "This permanently deletes all copies of the image." }),
  },
} satisfies Actions<"image">;
