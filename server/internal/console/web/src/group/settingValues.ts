// The values of the forms that create and change a group.
import type { Group } from "../api/types";
import { type Argument, listItem } from "../format";
import type { Values } from "../ui/Form";

const lines = (text = "") => text.split("\n").flatMap((line) => line.trim() || []);

/** Converts the values of a form, whose names are those of the group's fields. */
export function groupOf({ labels, history_limit, min_data_planes, ...texts }: Values): Group {
  const pairs = lines(labels).map((line) => [line.split("=")[0], line.split("=").slice(1).join("=")]);
  return {
    ...texts,
    ...(labels !== undefined && { labels: Object.fromEntries(pairs) }),
    ...(history_limit !== undefined && { history_limit: Number(history_limit) }),
    ...(min_data_planes !== undefined && { min_data_planes: Number(min_data_planes) }),
  };
}

export function flagsOf({ id: _, labels, ...fields }: Values): Argument[] {
  const flags = Object.entries(fields).map(([name, value]): Argument => [`--${name.replaceAll("_", "-")}`, value]);
  const pairs = labels === undefined ? [] : lines(labels).length > 0 ? lines(labels) : [""];
  return [...flags, ...pairs.map((label): Argument => ["--label", listItem(label)])];
}

/** Returns the form field for a path such as `group.labels["team"]`. */
export const groupFieldOf = (path: string) => /^group\.(\w+)/.exec(path)?.[1];
