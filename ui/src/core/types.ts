// Objects of the API. `types.mjs` generates the schema from the OpenAPI description.

import type * as schema from "./schema";

/** `T` with the fields `K`, which requests can omit but responses always have. */
export type Having<T, K extends keyof T> = T & Required<Pick<T, K>>;

export type Token = Having<schema.AclToken, "AccessorID" | "Description">;
export type Policy = Having<schema.AclPolicy, "ID" | "Name" | "Description">;
export type Role = Having<schema.AclRole, "ID" | "Name" | "Description">;
export type AuthMethod = Having<schema.AclAuthMethod, "Name" | "Type">;
export type Intention = Having<schema.Intention, "SourceName" | "DestinationName">;
export type NodeRow = Having<schema.Node, "Node" | "Address">;
export type NodeHealth = schema.NodeHealth & { Node: NodeRow };
export type NodeService = Having<schema.NodeService, "ID" | "Service">;
export type Change = Having<schema.HistoryEntry, "ID" | "Time" | "Kind" | "Name" | "Change" | "Omitted">;
export type Check = Having<schema.HealthCheck, "Node" | "CheckID" | "Name" | "Status">;
