// Keeps the queues, schedules and locks of the page current, and the jobs of the open queue.

import type { FoundItem } from '../recipes/jobs/finding.ts';
import type { Overview } from '../recipes/watching/overview.ts';
import type { JobPanel, RecipesState } from './recipe-state.ts';
import { ask, Refusal, reasonOf } from './requests.ts';
import { state, update } from './state.ts';

/** The answer for one `JobPanel`. */
interface Jobs {
  readonly jobs?: readonly FoundItem[];
  readonly error?: string;
}

export const jobsPerPage = 20;
const answerMsMax = 5_000;

/** Kept by the panel's identity, so that an answer is shown for no other question. */
const answers = new WeakMap<JobPanel, Jobs>();
let isAsking = false;

export function jobsOf(panel: JobPanel): Jobs {
  return answers.get(panel) ?? {};
}

export function changeRecipes(changes: Partial<RecipesState>): void {
  update({ recipes: { prefix: '', ...state.recipes, ...changes } });
}

/** Sends a call as `kommander/client` does, which suits every name, unlike a path. */
export async function callRecipe<Result>(call: object, signal: AbortSignal): Promise<Result> {
  return (await ask<{ result: Result }>('recipes', { body: { op: 'recipe', call }, signal }))
    .result;
}

/** Never rejects. A slow answer must not hold up the rest of the page, so nobody waits for this. */
export async function refreshRecipes(): Promise<void> {
  if (isAsking || state.recipes?.isAbsent) return;
  isAsking = true;
  const { prefix = '', panel } = state.recipes ?? {};
  const { access } = state;
  const signal = AbortSignal.timeout(answerMsMax);
  const path = `recipes?prefix=${encodeURIComponent(prefix.toWellFormed())}`;
  const [changes] = await Promise.all([
    ask<Overview>(path, { signal }).then(
      (overview) => ({ overview, error: undefined }),
      (error: unknown): Partial<RecipesState> =>
        error instanceof Refusal && error.code === 'ROUTE_NOT_FOUND'
          ? { isAbsent: true }
          : { error: reasonOf(error) },
    ),
    panel && loadJobs(panel),
  ]);
  isAsking = false;
  if (state.signIn || state.access !== access) return;
  changeRecipes(changes);
  if (state.recipes?.prefix !== prefix) await refreshRecipes();
}

export function openPanel(panel: JobPanel): void {
  changeRecipes({ panel });
  void loadJobs(panel).then(() => update({}));
}

async function loadJobs(panel: JobPanel): Promise<void> {
  const { name, shown, offset, sought } = panel;
  const signal = AbortSignal.timeout(answerMsMax);
  const ids =
    /^\d{1,16}$/.test(sought) && Number.isSafeInteger(Number(sought))
      ? [Number(sought), sought]
      : [sought];
  const calls =
    sought === ''
      ? [{ kind: 'queue.jobs', name, state: shown, offset, limit: jobsPerPage }]
      : ids.map((id) => ({ kind: 'queue.find', name, id }));
  try {
    const found = await Promise.all(
      calls.map((call) => callRecipe<FoundItem[] | FoundItem | undefined>(call, signal)),
    );
    const byId = new Map(found.flatMap((each) => each ?? []).map((job) => [job.item.id, job]));
    answers.set(panel, { jobs: [...byId.values()] });
  } catch (error) {
    answers.set(panel, { error: reasonOf(error) });
  }
}
