// Pauses between requests. Each ends early when its signal is aborted.

export function pause(milliseconds: number, signal?: AbortSignal): Promise<void> {
  return new Promise((done) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      done();
    };
    const timer = setTimeout(end, milliseconds);
    signal?.addEventListener("abort", end);
  });
}

/** Waits while the page is hidden, so that background windows hold no connections. */
export function untilVisible(signal: AbortSignal): Promise<void> {
  if (!document.hidden || signal.aborted) return Promise.resolve();
  return new Promise((done) => {
    const onChange = () => {
      if (document.hidden && !signal.aborted) return;
      document.removeEventListener("visibilitychange", onChange);
      signal.removeEventListener("abort", onChange);
      done();
    };
    document.addEventListener("visibilitychange", onChange);
    signal.addEventListener("abort", onChange);
  });
}
