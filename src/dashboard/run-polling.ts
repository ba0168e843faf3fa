// Keeps the counts of the workflows current. Their runs are read only when the user asks or acts,
// because a list looks at all of them.

import type { RunCounts, RunDetails, RunSummary } from '../workflows/index.ts';
import { ask, reasonOf } from './requests.ts';
import type { RunQuestion } from './run-state.ts';
import { state, update } from './state.ts';

export const runsPerPage = 20;
const answerMsMax = 10_000;

let isAsking = false;

export function callWorkflows<Result>(
  name: string,
  input: object,
  signal = AbortSignal.timeout(answerMsMax),
): Promise<Result> {
  return ask<Result>(`services/workflows/${name}`, { body: input, signal });
}

/** Never rejects. */
export async function refreshRuns(): Promise<void> {
  if (isAsking || !state.cluster?.services?.some(({ machine }) => machine === 'workflows')) return;
  isAsking = true;
  const { access } = state;
  const workflows = await callWorkflows<RunCounts[]>('counts', {}).then(
    (counts) => ({ counts }),
    (error: unknown) => ({ counts: state.workflows?.counts ?? [], error: reasonOf(error) }),
  );
  isAsking = false;
  if (!state.signIn && state.access === access) update({ workflows });
}

/** Never rejects. */
export async function openRuns(question: RunQuestion): Promise<void> {
  const { workflow, status, before, id } = question;
  update({ runs: { question } });
  const answer = await (id === undefined
    ? callWorkflows<RunSummary[]>('list', { workflow, status, before, limit: runsPerPage }).then(
        (list) => ({ list }),
      )
    : callWorkflows<RunDetails | undefined>('inspect', { workflow, id }).then((run) =>
        run ? { run } : { list: [] },
      )
  ).catch((error: unknown) => ({ error: reasonOf(error) }));
  if (state.runs?.question === question) update({ runs: { question, ...answer } });
}
