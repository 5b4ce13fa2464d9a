// Routes, splits and failover of a service, with the health of each target.

import { useMemo } from "preact/hooks";
import { segment } from "../core/api";
import { onlyCurrent, useLive } from "../core/live";
import { link, Link } from "../core/router";
import { curve, layOut, routingOf } from "../core/routing";
import type { ChainResponse, ChainTarget, DiscoveryChain } from "../core/schema";
import { BoxName, boxWidth } from "../components/box-name";
import { Health, worst } from "../components/status";
import { Await } from "../components/common";
import { type Instance, serviceLink } from "./instances";

/** Maximum number of targets whose health is shown. Each needs its own request. */
const CHECKED_TARGETS_MAX = 24;
/** Size of the names in pixels, which matches the style sheet. */
const FONT_SIZE = 15;
const ENTRIES = [
  ["service-router", "routes"],
  ["service-splitter", "splits"],
  ["service-resolver", "subsets and failover"],
] as const;

export function Routing({ dc, name }: { dc: string; name: string }) {
  const live = useLive<ChainResponse>(`/v1/discovery-chain/${segment(name)}`, { dc });
  return (
    <Await live={live}>
      {({ Chain = {} }) => (
        <>
          <div class="tools">
            <span class="dim grow">
              {Chain.Default ? "No config entry routes this service." : "The first matching route applies."} The protocol is {Chain.Protocol}.
            </span>
            {ENTRIES.map(([kind, nouns]) => (
              <Link key={kind} class="button" href={link(dc, ["config", kind, name])}>
                Edit {nouns}
              </Link>
            ))}
          </div>
          <Graph dc={dc} chain={Chain} />
        </>
      )}
    </Await>
  );
}

function Graph({ dc, chain }: { dc: string; chain: DiscoveryChain }) {
  const { width, height, boxes, arrows } = useMemo(() => layOut(routingOf(chain), (name) => boxWidth(name, FONT_SIZE)), [JSON.stringify(chain)]);
  const checked = boxes.filter((box) => box.target).slice(0, CHECKED_TARGETS_MAX);
  const names = new Map(boxes.map((box) => [box.id, [box.title, ...box.lines].join(", ")]));
  return (
    <div class="card graph" tabIndex={0} role="region" aria-label={`Routing of ${chain.ServiceName}`}>
      <div style={{ width: `${width}px`, height: `${height}px` }}>
        <svg width={width} height={height} aria-hidden="true">
          {arrows.map(({ points, isFailover }, at) => (
            <g key={at}>
              <path class={isFailover ? "dashed" : ""} d={curve(points)} />
              <path d={`M${points.at(-1)?.x} ${points.at(-1)?.y}m-7 -4l6 4l-6 4`} />
            </g>
          ))}
          {arrows.map(({ points, label }, at) => (
            <text key={at} x={points[1]?.x} y={points[1]?.y}>
              {label}
            </text>
          ))}
        </svg>
        <ul>
          {boxes.map((box) => (
            <li key={box.id} class={box.kind} title={names.get(box.id)} style={{ left: `${box.x}px`, top: `${box.y}px`, width: `${box.width}px`, height: `${box.height}px` }}>
              <strong>
                {box.target ? (
                  <Link href={serviceLink(box.target.Datacenter || dc, box.title, box.target.Peer)}>
                    <BoxName name={box.title} />
                  </Link>
                ) : (
                  <BoxName name={box.title} />
                )}
              </strong>
              {box.lines.map((line) => (
                <div class="detail">{line}</div>
              ))}
              {box.target && checked.includes(box) && <TargetHealth dc={dc} target={box.target} />}
              {arrows.filter((arrow) => arrow.from === box.id).map((arrow) => (
                <span class="spoken">{`${arrow.label || "leads"} to ${names.get(arrow.to)}.`}</span>
              ))}
            </li>
          ))}
        </ul>
      </div>
    </div>
  );
}

/** Counts the mesh endpoints of a target, with the query that proxies use. A subset can be down while its service is not. */
function TargetHealth({ dc, target }: { dc: string; target: ChainTarget }) {
  const params = { dc: target.Datacenter || dc, peer: target.Peer, filter: target.Subset?.Filter };
  const { data, error } = onlyCurrent(useLive<Instance[]>(`/v1/health/connect/${segment(target.Service ?? "")}`, params, 10_000));
  if (error !== undefined) return <Health status="unknown" text="health is unknown" />;
  if (!data) return null;
  if (data.length === 0) return <Health status="none" text="no visible proxies" />;
  const accepted = target.Subset?.OnlyPassing ? ["none", "passing"] : ["none", "passing", "warning"];
  const healthy = data.filter((endpoint) => accepted.includes(worst(endpoint.Checks))).length;
  return <Health status={healthy === data.length ? "passing" : healthy === 0 ? "critical" : "degraded"} text={`${healthy} of ${data.length} healthy`} />;
}
