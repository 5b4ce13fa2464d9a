// Keys as a tree: each part of a key that ends with a slash is a folder.

export interface TreeNode {
  name: string;
  level: number;
  isFolder: boolean;
}

/** Maximum number of names per folder in the tree; the page of the folder shows all of them with a search field. */
export const SHOWN_MAX = 500;

/** Returns the parent folders of a key: `a/b/c` is in `a/` and `a/b/`. */
export function above(name: string): string[] {
  const parts = name.split("/").slice(0, -1);
  return parts.map((_, i) => `${parts.slice(0, i + 1).join("/")}/`);
}

/** Returns the parent folder of a key or folder; empty at the top level. */
export function parent(name: string): string {
  return above(name.replace(/\/$/, "")).at(-1) ?? "";
}

/** Returns the visible rows of the tree for the open folders. `names` contains the loaded names of each folder; folders come first. */
export function treeNodes(names: Map<string, string[]>, open: Set<string>, prefix = "", level = 1): TreeNode[] {
  const isLeaf = (name: string) => Number(!name.endsWith("/"));
  const sorted = [...(names.get(prefix) ?? [])].sort((a, b) => isLeaf(a) - isLeaf(b));
  return sorted.slice(0, SHOWN_MAX).flatMap((name) => {
    const isFolder = name.endsWith("/") && name !== prefix;
    const own = { name, level, isFolder };
    return isFolder && open.has(name) ? [own, ...treeNodes(names, open, name, level + 1)] : [own];
  });
}
