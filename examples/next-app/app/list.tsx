// The live list. It calls the service directly, with the token of its user.

'use client';

import { createServiceClient } from 'kommander/client';
import { useState, useSyncExternalStore } from 'react';
import type { lists } from '../lib/lists.ts';

let kept: string | undefined;

async function token(refusal?: { refused: string }) {
  if (kept === undefined || kept === refusal?.refused) {
    const answer = await fetch('/token', { method: 'POST' });
    if (!answer.ok) throw new Error('not logged in');
    kept = await answer.text();
  }
  return kept;
}

const service = createServiceClient({ urls: ['/kommander'], token }).service<typeof lists>('lists');

export function List({ rendered }: { rendered: { id: number; text: string }[] }) {
  const { subscribe, getSnapshot } = service.mine.follow();
  const { answer = rendered, isCurrent } = useSyncExternalStore(
    subscribe,
    getSnapshot,
    getSnapshot,
  );
  const [problem, setProblem] = useState<string>();
  const watch = (call: Promise<unknown>) =>
    call.then(
      () => setProblem(undefined),
      (error: Error) => setProblem(error.message),
    );
  return (
    <section>
      <p role="status">{isCurrent ? 'Live' : 'Connecting'}</p>
      <form action={(form) => watch(service.add(String(form.get('text'))))}>
        <input name="text" aria-label="New item" required /> <button type="submit">Add</button>
      </form>
      {problem && <p role="alert">{problem}</p>}
      <ul>
        {answer.map(({ id, text }) => (
          <li key={id}>
            <span>{text}</span>{' '}
            <button type="button" onClick={() => watch(service.remove(id))}>
              Done
            </button>
          </li>
        ))}
      </ul>
    </section>
  );
}
