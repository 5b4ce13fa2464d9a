// Three-way merge of objects, field by field.

import { stringify } from "./json";

/** Fields that differ between replicas of the same content. */
const BOOKKEEPING = ["CreateIndex", "ModifyIndex", "Hash"];

/** Encodes a value for comparison. The API omits empty fields, so all empty values are equal. */
const canonical = (value: unknown) => (!value || (Array.isArray(value) && value.length === 0) ? "" : stringify(value));

/** Returns the fields whose contents differ. */
export function changedFields<T extends object>(before: T, after: T): (keyof T)[] {
  const fields = Object.keys({ ...before, ...after }).filter((field) => !BOOKKEEPING.includes(field)) as (keyof T)[];
  return fields.filter((field) => canonical(before[field]) !== canonical(after[field]));
}

export function pick<T>(value: T, fields: (keyof T)[]): Partial<T> {
  return Object.fromEntries(fields.map((field) => [field, value[field]])) as Partial<T>;
}

/** Applies the changes from `base` to `mine` to `theirs`. Fields that both changed differently are conflicts, and have the value in `mine`. */
export function merge<T extends object>(base: T, mine: T, theirs: T): { merged: T; conflicts: (keyof T)[] } {
  const [edited, concurrent, different] = [changedFields(base, mine), changedFields(base, theirs), changedFields(mine, theirs)];
  return { merged: { ...theirs, ...pick(mine, edited) }, conflicts: edited.filter((field) => concurrent.includes(field) && different.includes(field)) };
}
