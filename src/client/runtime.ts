// Time and randomness of the client, from the web platform. Its timers keep a process alive: a caller waits for each of them.

/** Returns a function for the milliseconds since now. They include a suspension of the machine, which only the wall clock sees. */
export function stopwatch(): () => number {
  const [wallMs, monotonicMs] = [Date.now(), performance.now()];
  return () => Math.ceil(Math.max(Date.now() - wallMs, performance.now() - monotonicMs));
}

/** Calls `end` after `delayMs` or with `signal`, unless the returned function was called. */
export function alarm(
  delayMs: number,
  signal: AbortSignal | undefined,
  end: () => void,
): () => void {
  const timer = setTimeout(end, signal?.aborted ? 0 : delayMs);
  signal?.addEventListener('abort', end);
  return () => {
    clearTimeout(timer);
    signal?.removeEventListener('abort', end);
  };
}

/** Resolves after half to all of `delayMs`, so that clients do not return in step; or with `signal`. */
export function pause(delayMs: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const cancel = alarm((delayMs * (1 + Math.random())) / 2, signal, () => {
      cancel();
      resolve();
    });
  });
}

/** 128 bits. Pages that are not served securely have no `randomUUID`. */
export function randomId(): string {
  return btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(16)))).slice(0, 22);
}
