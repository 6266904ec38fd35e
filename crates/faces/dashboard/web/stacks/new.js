// Links to the page that creates a stack.
import { isOperator } from "../lib/api.js";
import { empty, primaryLink } from "../parts/basics.js";

/** No stack has this name, because names begin with a letter or digit. */
export const NEW = "_new";

export const newStackLink = () => isOperator() && primaryLink(`#/stacks/${NEW}`, "Plus", "New stack");

export const noStacks = () =>
  empty(
    "Layers",
    "There are no stacks.",
    "Paste a Compose file, upload its folder, or name a git repository. In a terminal, run skep deploy beside the file.",
    newStackLink(),
  );
