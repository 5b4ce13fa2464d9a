// Observed calls as a graph: its problems, the shares of versions, the part that is drawn, and its layout.

import { graphlib, layout } from "@dagrejs/dagre";
import type { Point } from "./routing";
import type { TrafficCalls, TrafficFlow, TrafficMap, TrafficRates, TrafficService } from "./schema";

export type Unit = "req" | "conn";
export type Condition = "failing" | "denied" | "healthy" | "idle";

export interface Vertex {
  id: string;
  title: string;
  /** Missing for the sum of the services that the token may not read. */
  service?: TrafficService;
  incoming: Edge[];
  shares: Shares[];
}

export interface Edge {
  id: string;
  from: Vertex;
  to: Vertex;
  calls: TrafficCalls;
  /** Requests if a proxy has counted them, and otherwise connections. */
  unit: Unit;
  rates: TrafficRates;
  condition: Condition;
}

/** Distribution of the calls to a service among its subsets or versions. */
export interface Shares {
  unit: Unit;
  total: number;
  parts: [name: string, rates: TrafficRates][];
}

/** Smallest fraction of failed calls that is a problem. */
const FAILING = 0.001;
/** Parts that explain less than this fraction of the calls are incomplete. Smaller gaps come from the times of the scrapes. */
const COMPLETE = 0.9;
/** Limits of a drawing that stays readable. */
const VERTICES_MAX = 18;
const EDGES_MAX = 26;
/** Space for curves between two columns, in pixels. */
const GAP_MIN = 64;
const GAP_MAX = 260;
/** Half of the straight part of an arrow at each bend, which keeps curves away from labels. */
const STRAIGHT = 30;

export function sum(all: TrafficRates[]): TrafficRates {
  return all.reduce((a, b) => ({ Total: a.Total + b.Total, Failed: a.Failed + b.Failed, Denied: a.Denied + b.Denied }), { Total: 0, Failed: 0, Denied: 0 });
}

export function conditionOf({ Total, Failed, Denied }: TrafficRates): Condition {
  if (Total === 0) return "idle";
  if (Failed / Total >= FAILING && Failed > Denied) return "failing";
  return Denied > 0 ? "denied" : "healthy";
}

/** Returns whether a service should report metrics itself. Gateways report for the other ones. */
export const hasProxy = (service: TrafficService | undefined) => service?.Role !== "Backend" && service?.Role !== "External";

export const isProblem = (edge: Edge) => edge.condition === "failing" || edge.condition === "denied";

/** Orders problems first, and then by their rate after `scale`. */
function byImportance(scale: (rate: number) => number) {
  const weight = (edge: Edge) => scale(isProblem(edge) ? edge.rates.Failed + edge.rates.Denied : edge.rates.Total);
  return (a: Edge, b: Edge) => Number(isProblem(b)) - Number(isProblem(a)) || weight(b) - weight(a) || a.id.localeCompare(b.id);
}

/** Returns the services, and their calls with the problems first. */
export function graphOf({ Services, Calls }: TrafficMap): { vertices: Vertex[]; edges: Edge[] } {
  const vertices = Services.map((service): Vertex => {
    const place = service.Peer ? "a peer" : service.Datacenter;
    const title = place ? `${service.Name} in ${place}` : service.Name;
    return { id: title, title, service, incoming: [], shares: [] };
  });
  const callers: Vertex = { id: "/callers", title: "Other callers", incoming: [], shares: [] };
  const others: Vertex = { id: "/others", title: "Other services", incoming: [], shares: [] };
  const edges = Calls.map((calls): Edge => {
    const [from, to] = [vertices[calls.Source ?? -1] ?? callers, vertices[calls.Destination ?? -1] ?? others];
    const rates = (calls.Requests ?? calls.Connections)?.Rates ?? sum([]);
    // Connections that are denied or fail carry no requests, so their destination counts none.
    const connections = calls.Connections?.Rates;
    const hidesProblem = connections && conditionOf(rates) === "healthy" && conditionOf(connections) !== "healthy" && (connections.Denied > 0 || !hasSourceReport(calls.Requests));
    const shown = hidesProblem ? connections : rates;
    return { id: JSON.stringify([from.id, to.id]), from, to, calls, unit: calls.Requests && !hidesProblem ? "req" : "conn", rates: shown, condition: conditionOf(shown) };
  });
  edges.sort(byImportance((rate) => rate));
  for (const edge of edges) edge.to.incoming.push(edge);
  for (const vertex of vertices) {
    // Denied calls reach no version.
    const admitted = vertex.incoming.filter(({ rates }) => rates.Denied < rates.Total / 2).map((edge) => edge.calls);
    // Envoy splits requests, so its connections say nothing about the shares.
    const connections = admitted.flatMap((calls) => (hasSourceReport(calls.Requests) ? [] : (calls.Connections ?? [])));
    vertex.shares = [...sharesOf("req", admitted.flatMap((calls) => calls.Requests ?? [])), ...sharesOf("conn", connections)];
  }
  return { vertices, edges };
}

const hasSourceReport = (flow: TrafficFlow | null | undefined) => Object.keys(flow?.Subsets ?? {}).length > 0;

/** Returns the shares by subset, or by version if that explains more calls. Returns nothing for a single version. */
function sharesOf(unit: Unit, flows: TrafficFlow[]): Shares[] {
  const all = sum(flows.map((flow) => flow.Rates));
  const by = (field: "Subsets" | "Versions") => {
    const named = new Map<string, TrafficRates>();
    for (const [name, rates] of flows.flatMap((flow) => Object.entries(flow[field]))) {
      if (name && rates) named.set(name, sum([rates, named.get(name) ?? sum([])]));
    }
    return { parts: [...named].sort(([a], [b]) => a.localeCompare(b)), known: sum([...named.values()]) };
  };
  const [subsets, versions] = [by("Subsets"), by("Versions")];
  const usesSubsets = subsets.parts.length > 0 && subsets.known.Total >= COMPLETE * Math.min(all.Total, versions.known.Total);
  const { parts, known } = usesSubsets ? subsets : versions;
  if (!usesSubsets && parts.length < 2) return [];
  if (known.Total >= COMPLETE * all.Total) return [{ unit, total: known.Total, parts }];
  const rest = all.Total - known.Total;
  return [{ unit, total: all.Total, parts: [...parts, ["(unknown)", { Total: rest, Failed: Math.min(rest, Math.max(all.Failed - known.Failed, 0)), Denied: 0 }]] }];
}

/**
 * Returns as many edges as stay readable, times `size`: the problems, the calls to their services and to canaries, and then
 * the busiest calls next to these.
 */
export function drawable(all: Edge[], size: number): Edge[] {
  // Orders of magnitude keep the drawing still while the rates vary.
  const edges = [...all].sort(byImportance((rate) => Math.round(Math.log2(1e-6 + rate))));
  const affected = new Set(edges.filter(isProblem).flatMap((edge) => [edge.from, edge.to]));
  const isNotable = ({ to }: Edge) => affected.has(to) || to.shares.some(({ parts }) => parts.length > 1);
  const chosen = new Set<Edge>();
  const ends = new Set<Vertex>();
  const added = (edge: Edge) => Number(!ends.has(edge.from)) + Number(!ends.has(edge.to));
  while (chosen.size < size * EDGES_MAX) {
    const fitting = edges.filter((edge) => !chosen.has(edge) && ends.size + added(edge) <= size * VERTICES_MAX);
    const next = fitting.find(isNotable) ?? fitting.find((edge) => added(edge) < 2) ?? fitting[0];
    if (!next) break;
    chosen.add(next);
    ends.add(next.from).add(next.to);
  }
  return [...chosen].sort((a, b) => Number(isProblem(b)) - Number(isProblem(a)) || a.id.localeCompare(b.id));
}

/** Sizes of the boxes and labels of a drawing. Rates do not change them, so the layout stays. */
export interface Shape {
  boxes: { id: string; width: number; height: number }[];
  arrows: { from: string; to: string; width: number; height: number; weight: number }[];
}

/** Places the boxes from left to right, and spreads them over the available width. Positions are centers, in the order of the shape. */
export function layOut(shape: Shape, available: number) {
  const dense = place(shape, GAP_MIN);
  const gaps = new Set(dense.boxes.map((box) => box.x)).size - 1;
  return gaps > 0 && available > dense.width ? place(shape, Math.min(GAP_MIN + (available - dense.width) / gaps, GAP_MAX)) : dense;
}

function place({ boxes, arrows }: Shape, gap: number) {
  const graph = new graphlib.Graph();
  graph.setGraph({ rankdir: "LR", nodesep: 14, edgesep: 8, ranksep: gap, marginx: 4, marginy: 4 });
  // Any text can be the name of a service, but not every text is a valid key for the library.
  const key = (id: string) => `service ${id}`;
  for (const { id, ...size } of boxes) graph.setNode(key(id), size);
  for (const { from, to, ...size } of arrows) graph.setEdge(key(from), key(to), { ...size, labelpos: "c" });
  layout(graph);
  const placeOf = (id: string) => graph.node(key(id)) as Point & { width: number; height: number };
  const routes = arrows.map(({ from, to }) => ({ from, to, ...(graph.edge(key(from), key(to)) as Point & { points: Point[] }) }));
  // Each arrow has its own point on the side of a box, so that the heads do not cover each other.
  const ports = routes.flatMap(({ from, to, points }) =>
    [{ id: from, next: points[1] }, { id: to, next: points.at(-2) }].map(({ id, next }) => ({ id, y: next?.y ?? 0, side: (next?.x ?? 0) < placeOf(id).x ? -1 : 1 })),
  );
  const ends = ports.map((port): Point => {
    const box = placeOf(port.id);
    const all = ports.filter(({ id, side }) => id === port.id && side === port.side).sort((a, b) => a.y - b.y);
    return { x: box.x + (port.side * box.width) / 2, y: box.y + (all.indexOf(port) - (all.length - 1) / 2) * Math.min(12, (box.height - 12) / all.length) };
  });
  const bends = (points: Point[]) => {
    const direction = Math.sign((points.at(-1)?.x ?? 0) - (points[0]?.x ?? 0));
    return points.slice(1, -1).flatMap(({ x, y }) => [-STRAIGHT, STRAIGHT].map((offset) => ({ x: x + direction * offset, y })));
  };
  const { width, height } = graph.graph() as { width: number; height: number };
  return {
    width,
    height,
    boxes: boxes.map(({ id }) => placeOf(id)),
    arrows: routes.map(({ x, y, points }, at) => ({ label: { x, y }, points: [ends[2 * at], ...bends(points), ends[2 * at + 1]] as Point[] })),
  };
}

const digits = (value: number) => value.toLocaleString("en", value < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export function formatRate(perSecond: number, unit: Unit): string {
  return perSecond < 0.1 ? `${digits(perSecond * 60)} ${unit}/min` : `${digits(perSecond)} ${unit}/s`;
}

export function formatShare(part: number, total: number): string {
  const percent = (100 * part) / total;
  return percent > 0 && percent < 0.1 ? "<0.1%" : `${digits(percent)}%`;
}
