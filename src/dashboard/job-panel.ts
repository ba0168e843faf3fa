// The panel of one queue: its jobs by state, and the search for one.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { FoundItem } from '../recipes/jobs/finding.ts';
import type { JobState } from '../recipes/queues/types.ts';
import { actionButton } from './action-dialog.ts';
import { notice } from './parts.ts';
import { changeJob, type JobVerb } from './recipe-actions.ts';
import { changeRecipes, jobsOf, jobsPerPage, openPanel } from './recipe-polling.ts';
import type { JobPanel } from './recipe-state.ts';
import { state } from './state.ts';
import { age, capitalized, counted, whole } from './words.ts';

const verbs: Readonly<Record<JobState, readonly JobVerb[]>> = {
  ready: ['Cancel'],
  taken: [],
  delayed: ['Promote', 'Cancel'],
  failed: ['Retry', 'Remove'],
};

/** Characters of a value that are shown. */
const valueLengthMax = 2_000;

export function jobDialog(): TemplateResult {
  const panel = state.recipes?.panel;
  return html`<dialog class="panel jobs" aria-labelledby="jobs-title" closedby="any" @cancel=${close}>
    ${panel && panelView(panel)}
  </dialog>`;
}

function close(): void {
  changeRecipes({ panel: undefined });
}

function panelView(panel: JobPanel): TemplateResult {
  const { name, shown, offset, sought } = panel;
  const { jobs, error } = jobsOf(panel);
  const counts = state.recipes?.overview?.queues.first.find((queue) => queue.name === name);
  const tabs = (Object.keys(verbs) as JobState[]).map(
    (
      each,
    ) => html`<button aria-pressed=${sought === '' && each === shown} @click=${() => openPanel({ name, shown: each, offset: 0, sought: '' })}>
      ${capitalized(each)} <small>${counts && whole(counts[each])}</small>
    </button>`,
  );
  const find = (event: Event): void => {
    event.preventDefault();
    const { value } = document.getElementById('sought') as HTMLInputElement;
    openPanel({ ...panel, offset: 0, sought: value });
  };
  const turn = (label: string, to: number): TemplateResult =>
    html`<button @click=${() => openPanel({ ...panel, offset: Math.max(0, to) })}>${label}</button>`;
  const { length = 0 } = jobs ?? {};
  const hasMore =
    sought === '' &&
    length > 0 &&
    (counts ? offset + length < counts[shown] : length === jobsPerPage);
  const none =
    sought === ''
      ? `No job is ${shown}.`
      : 'The queue has no such job. One that is done is not kept.';
  return html`
    <header><h2 id="jobs-title">Queue “${name}”</h2><button class="quiet" @click=${close}>Close</button></header>
    <form role="search" @submit=${find}>
      <input id="sought" type="search" maxlength="256" aria-label="Id or unique id" placeholder="Id or unique id" /><button>Find</button>
    </form>
    <fieldset aria-label="State">${tabs}</fieldset>
    ${error ? notice('warning', `No current answer: ${error}.`) : nothing}
    ${length === 0 && !error ? html`<p class="muted">${jobs ? none : 'Asking the cluster…'}</p>` : nothing}
    ${jobs?.map((job) => jobView(name, job))}
    <footer>${offset > 0 ? turn('Previous', offset - jobsPerPage) : nothing}${hasMore ? turn('Next', offset + length) : nothing}</footer>`;
}

function jobView(
  name: string,
  { item, state: own, dueMs, owner, error, failedAtMs }: FoundItem,
): TemplateResult {
  const { id, json, attempt, uniqueId } = item;
  const nowMs = state.recipes?.overview?.nowMs ?? state.nowMs;
  const facts = [
    failedAtMs === undefined ? own : `failed ${age(nowMs - failedAtMs)} ago`,
    dueMs && `due in ${age(dueMs - nowMs)}`,
    owner && `by ${owner}`,
    attempt > 0 && counted(attempt, 'attempt'),
    uniqueId && `unique id “${uniqueId}”`,
  ];
  return html`<article class="card job" aria-label="Job ${id}">
    <header><h3>Job ${id}</h3>${verbs[own].map((verb) => actionButton(verb, changeJob(verb, name, id)))}</header>
    <small>${facts.filter(Boolean).join(' · ')}</small>
    <pre>${json.slice(0, valueLengthMax)}${json.length > valueLengthMax ? '…' : ''}</pre>
    ${error ? html`<pre class="notice warning">${error}</pre>` : nothing}
  </article>`;
}
