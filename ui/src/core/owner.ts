// Maintenance and deregistration. An agent restores its own registrations in the catalog, so such a change must go to the owner.

import { changedMeanwhile, NeedsCommand, type Plan } from "./action";
import { ApiError, get, latest, type Params, segment, write } from "./api";
import { settings } from "./settings";
import { transact } from "./txn";
import type { Check, NodeRow, NodeService } from "./types";
import { quoted } from "./words";

/** A node, or an instance on it, with the checks of both. */
export interface Subject {
  Node: NodeRow;
  Service?: NodeService;
  Checks: Check[];
}

/** `shared` instances belong to the servers, and `catalog` stands for a node without an agent. */
type Owner = "this agent" | "another agent" | "shared" | "catalog";

const maintenanceId = ({ Service }: Subject): string => (Service ? `_service_maintenance:${Service.ID}` : "_node_maintenance");
const nameOf = ({ Node, Service }: Subject): string => (Service ? `${Service.ID} on ${Node.Node}` : Node.Node);
const gossipCheck = ({ Checks }: Subject): Check | undefined => Checks.find((check) => check.CheckID === "serfHealth");

export const maintenanceOf = (subject: Subject): Check | undefined => subject.Checks.find((check) => check.CheckID === maintenanceId(subject));

export const isShared = ({ Node }: Subject): boolean => Node.Node.startsWith("shared-services--");

async function ownerOf(dc: string, subject: Subject): Promise<Owner> {
  if (isShared(subject)) return "shared";
  if (!gossipCheck(subject)) return "catalog";
  if (dc !== settings.datacenter) return "another agent";
  try {
    const { data } = await get<{ Config: { NodeName: string } }>("/v1/agent/self");
    return data.Config.NodeName.toLowerCase() === subject.Node.Node.toLowerCase() ? "this agent" : "another agent";
  } catch (error) {
    // Without its name, the agent of this page could have another instance with the same ID.
    if (error instanceof ApiError && error.denied) return "another agent";
    throw error;
  }
}

function elsewhere({ Node }: Subject, command: string): Plan {
  const permission = settings.acls ? ", with a token that has agent:read" : "";
  return { question: `Only the agent of ${Node.Node} can do this. Open the UI of that agent${permission}, or run this on ${Node.Address}:`, command };
}

/** Sends a change to the agent of a node. Behind a load balancer, it can reach another agent than the last request, which refuses it. */
async function writeToAgent({ Node }: Subject, path: string, params: Params, command: string): Promise<void> {
  await write("PUT", path, { ...params, node: Node.Node }).catch((error: unknown) => {
    const question = `The request reached another agent than that of ${Node.Node}, and changed nothing. Run this on ${Node.Address}:`;
    throw error instanceof ApiError && error.status === 409 ? new NeedsCommand({ question, command }) : error;
  });
}

/** Throws unless the catalog still has the registration that the user saw. The agent API takes no condition. */
async function requireUnchanged(dc: string, subject: Subject): Promise<void> {
  if (!subject.Service) return;
  const now = await latest<{ Services: Record<string, NodeService> | null }>(`/v1/catalog/node/${segment(subject.Node.Node)}`, dc);
  if (now?.Services?.[subject.Service.ID]?.ModifyIndex !== subject.Service.ModifyIndex) throw changedMeanwhile(nameOf(subject));
}

export async function planDeregistration(dc: string, instance: Required<Subject>): Promise<Plan> {
  const { Node, Service } = instance;
  const { ID, ModifyIndex } = Service;
  const owner = await ownerOf(dc, instance);
  const source = Service.Meta?.["external-source"];
  const question = `This deregisters ${nameOf(instance)} and its checks.${source ? ` It comes from ${source}, which may register it again.` : ""}`;
  const done = `${ID} was deregistered.`;
  const command = `consul services deregister -id=${quoted(ID)}`;
  if (owner === "this agent") {
    const run = async () => {
      await requireUnchanged(dc, instance);
      await writeToAgent(instance, `/v1/agent/service/deregister/${segment(ID)}`, {}, command);
    };
    return { question: `${question} If a configuration file of the agent defines it, remove it there too.`, run, done };
  }
  const run = () => transact(dc, [{ Service: { Verb: "delete-cas", Node: Node.Node, Service: { ID, Service: Service.Service, ModifyIndex } } }], changedMeanwhile(nameOf(instance)));
  if (owner !== "another agent") return { question, run, done };
  if (gossipCheck(instance)?.Status === "passing") return elsewhere(instance, command);
  return { question: `${question} The agent of the node has failed. If it returns, it registers the instance again; then run this on ${Node.Address}:`, command, run, done };
}

/** Plans the start of maintenance with a reason, or its end if the subject is in maintenance. */
export async function planMaintenance(dc: string, subject: Subject, reason: string): Promise<Plan> {
  const { Node, Service } = subject;
  const seen = maintenanceOf(subject);
  const owner = await ownerOf(dc, subject);
  // Several shared instances can have the same ID.
  const id = Service && (owner === "shared" ? `${Service.ID}@${Node.Node}` : Service.ID);
  const command = ["consul maint", seen ? "-disable" : "-enable", id && `-service=${quoted(id)}`, reason && `-reason=${quoted(reason)}`].filter(Boolean).join(" ");
  if (owner === "another agent") return elsewhere(subject, command);
  const onServer: Plan = { question: `Only a server of ${dc} can do this for a shared registration. Run this on one of them:`, command };
  if (owner === "shared" && dc !== settings.datacenter) return onServer;
  const stale = changedMeanwhile(`The maintenance of ${nameOf(subject)}`);
  const check = { Node: Node.Node, CheckID: maintenanceId(subject), ModifyIndex: seen?.ModifyIndex ?? 0 };
  const inCatalog = () => {
    const added = { ...check, Name: `${Service ? "Service" : "Node"} Maintenance Mode`, ServiceID: Service?.ID ?? "", Status: "critical", Type: "maintenance", Notes: reason };
    return transact(dc, [{ Check: seen ? { Verb: "delete-cas", Check: check } : { Verb: "cas", Check: added } }], stale);
  };
  const inAgent = async () => {
    const Checks = (await latest<Check[]>(`/v1/health/node/${segment(Node.Node)}`, dc)) ?? [];
    if (maintenanceOf({ ...subject, Checks })?.ModifyIndex !== seen?.ModifyIndex) throw stale;
    const path = id ? `/v1/agent/service/maintenance/${segment(id)}` : "/v1/agent/maintenance";
    const params = { enable: String(!seen), reason };
    if (owner === "this agent") return writeToAgent(subject, path, params, command);
    await write("PUT", path, params).catch((error: unknown) => {
      throw error instanceof ApiError && error.missing ? new NeedsCommand(onServer) : error;
    });
  };
  const affected = Service ? nameOf(subject) : `each instance on ${Node.Node}`;
  return {
    question: seen ? `This ends the maintenance${seen.Notes ? ` “${seen.Notes}”` : ""}, so that ${affected} receives traffic while its checks pass.` : `This takes ${affected} out of DNS and of the service mesh until you end the maintenance.`,
    run: owner === "catalog" ? inCatalog : inAgent,
    done: `${nameOf(subject)} is ${seen ? "no longer " : ""}in maintenance.`,
  };
}
