// Ages that stay current.

import { useEffect, useState } from "preact/hooks";
import { agentNow } from "../core/api";
import { span, when } from "../core/time";

/** Returns the time of the agent, and renders the component again at each multiple of `interval` milliseconds. All ages thus change together. */
export function useNow(interval: number): number {
  const [ticks, setTicks] = useState(0);
  useEffect(() => {
    const timer = setTimeout(() => setTicks(ticks + 1), interval - (Date.now() % interval));
    return () => clearTimeout(timer);
  }, [ticks, interval]);
  return agentNow();
}

/** The duration since a time, such as `3 minutes`. Its tooltip has the exact time. */
export function Age({ time }: { time: number }) {
  const now = useNow(agentNow() - time < 60_000 ? 1_000 : 10_000);
  const text = new Date(time).toISOString();
  return (
    <time dateTime={text} title={when(text)}>
      {span(Math.max(1000, now - time))}
    </time>
  );
}
