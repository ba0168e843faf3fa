// The workflows with their counts, and the panel with the runs of one.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { RunDetails, RunStatus, RunSummary, StepSummary } from '../workflows/index.ts';
import { actionButton } from './action-dialog.ts';
import { icon, notice } from './parts.ts';
import { actionOf } from './recipe-actions.ts';
import { listView } from './recipes.ts';
import { callWorkflows, openRuns, runsPerPage } from './run-polling.ts';
import type { RunPanel, RunQuestion } from './run-state.ts';
import { canAct, state, update } from './state.ts';
import { age, capitalized, counted, whole } from './words.ts';

const actions = {
  Cancel: ['The run undoes its finished steps, last first, and ends.', 'is being cancelled'],
  Retry: ['The step that has failed, and those that were undone, run again.', 'goes on'],
  Remove: ['The run is deleted for good, and its id can start another.', 'is removed'],
} as const;

/** In the order in which they deserve a look. */
const verbs: Readonly<Record<RunStatus, readonly (keyof typeof actions)[]>> = {
  stuck: ['Retry', 'Cancel'],
  failed: ['Retry', 'Remove'],
  ready: ['Cancel'],
  running: ['Cancel'],
  waiting: ['Cancel'],
  completed: ['Remove'],
  cancelled: ['Remove'],
};
const statuses = Object.keys(verbs) as RunStatus[];
const tones = {
  done: 'good',
  failed: 'warning',
  running: 'info',
  waiting: 'info',
  due: 'info',
} as const;
const shownLimits = { valueLengthMax: 2_000, stepsMax: 200 } as const;

export function workflowsView(): TemplateResult | undefined {
  const { counts = [], error } = state.workflows ?? {};
  if (counts.length === 0) return undefined;
  const rows = counts.map((each) => {
    const { workflow } = each;
    const troubles = (['stuck', 'failed'] as const).filter((status) => each[status] > 0);
    const status = statuses.find((one) => each[one] > 0) ?? 'ready';
    return {
      name: workflow,
      condition:
        troubles.length > 0
          ? (['warning', `${troubles.join(' and ')} runs`] as const)
          : (['good', 'in order'] as const),
      cells: Object.fromEntries(statuses.map((one) => [capitalized(one), whole(each[one])])),
      buttons: canAct()
        ? html`<button @click=${() => openRuns({ workflow, status })}>Runs</button>`
        : nothing,
    };
  });
  return html`<section class="recipes">
    <header><h2>Workflows</h2></header>
    ${error ? notice('warning', `These figures are not current: ${error}.`) : nothing}
    ${listView('Workflow', rows.length, rows)}
  </section>`;
}

export function runDialog(): TemplateResult {
  return html`<dialog class="panel jobs" aria-labelledby="runs-title" closedby="any" @cancel=${close}>
    ${state.runs && panelView(state.runs)}
  </dialog>`;
}

function close(): void {
  update({ runs: undefined });
}

function panelView({ question, list, run, error }: RunPanel): TemplateResult {
  const { workflow, status, id } = question;
  const counts = state.workflows?.counts.find((each) => each.workflow === workflow);
  const tabs = statuses.map(
    (
      each,
    ) => html`<button aria-pressed=${id === undefined && each === status} @click=${() => openRuns({ workflow, status: each })}>
      ${capitalized(each)} <small>${counts && whole(counts[each])}</small>
    </button>`,
  );
  const find = (event: Event): void => {
    event.preventDefault();
    const { value } = document.getElementById('run-id') as HTMLInputElement;
    void openRuns({ workflow, status, id: value || undefined });
  };
  const none = id === undefined ? `No run is ${status}.` : 'No such run is kept.';
  const before = list?.[runsPerPage - 1]?.cursor;
  return html`
    <header><h2 id="runs-title">Workflow “${workflow}”</h2><button class="quiet" @click=${close}>Close</button></header>
    <form role="search" @submit=${find}>
      <input id="run-id" type="search" maxlength="256" aria-label="Id of a run" placeholder="Id of a run" /><button>Find</button>
    </form>
    <fieldset aria-label="Status">${tabs}</fieldset>
    ${error ? notice('warning', `No answer: ${error}.`) : nothing}
    ${list?.length || run || error ? nothing : html`<p class="muted">${list ? none : 'Asking the cluster…'}</p>`}
    ${list?.map((each) => runView(question, each))}
    ${run && runView(question, run)}
    <footer>
      <button @click=${() => openRuns({ ...question })}>Refresh</button>
      ${before ? html`<button @click=${() => openRuns({ ...question, before })}>Older</button>` : nothing}
    </footer>`;
}

function runView(question: RunQuestion, run: RunSummary | RunDetails): TemplateResult {
  const { id, status, error, waitsFor } = run;
  const facts = [
    verbs[status].includes('Remove')
      ? `${status} ${age(state.nowMs - run.sinceMs)} ago`
      : `${status} for ${age(state.nowMs - run.sinceMs)}`,
    `started ${age(state.nowMs - run.startedAtMs)} ago`,
    run.isStopping && 'on its way back',
    run.isUnsettled && 'has left effects',
    waitsFor && `waits for “${waitsFor}”`,
  ];
  return html`<article class="card job" aria-label="Run ${id}">
    <header>
      <h3>${id}</h3>
      ${'steps' in run ? nothing : html`<button @click=${() => openRuns({ ...question, id })}>Steps</button>`}
      ${verbs[status].map((verb) => button(verb, run))}
    </header>
    <small>${facts.filter(Boolean).join(' · ')}</small>
    ${error ? html`<pre class="notice warning">${error}</pre>` : nothing}
    ${'steps' in run ? detailsView(run) : nothing}
  </article>`;
}

function detailsView(run: RunDetails): TemplateResult {
  const { input, result, progress, steps, unreadSignals, remaining } = run;
  const remains = remaining.map(({ name = 'a running step', reason }) => `${name}: ${reason}`);
  const hiddenCount = steps.length - shownLimits.stepsMax;
  return html`${valueView('Input', input)}${valueView('Progress', progress)}${valueView('Result', result)}
    ${remains.length > 0 ? valueView('Remaining effects', remains) : nothing}
    ${unreadSignals.length > 0 ? valueView('Unread signals', unreadSignals) : nothing}
    ${hiddenCount > 0 ? html`<small>${counted(hiddenCount, 'earlier step')} not shown</small>` : nothing}
    <ol class="steps" aria-label="Steps">${steps.slice(-shownLimits.stepsMax).map(stepView)}</ol>`;
}

function stepView(step: StepSummary): TemplateResult {
  const { name, kind, status, dueMs, failureCount, error } = step;
  const facts = [
    kind,
    step.target,
    status === 'waiting' || status === 'running'
      ? `${status} for ${age(state.nowMs - step.sinceMs)}`
      : `${status} ${age(state.nowMs - step.sinceMs)} ago`,
    dueMs && `due in ${age(dueMs - state.nowMs)}`,
    kind === 'step' && failureCount > 0 && counted(failureCount, 'failed attempt'),
    step.lostCount && counted(step.lostCount, 'lost attempt'),
    step.isLate && 'succeeded late',
  ];
  return html`<li>
    ${icon(tones[status])}
    <div>
      <b>${name}</b> <small>${facts.filter(Boolean).join(' · ')}</small>
      ${valueView('', step.result)}${error && status !== 'done' ? html`<pre>${error}</pre>` : nothing}
    </div>
  </li>`;
}

function valueView(title: string, value: unknown): TemplateResult | undefined {
  if (value === undefined) return undefined;
  const json = JSON.stringify(value);
  const { valueLengthMax } = shownLimits;
  return html`<pre>${title && `${title}: `}${json.slice(0, valueLengthMax)}${json.length > valueLengthMax ? '…' : ''}</pre>`;
}

function button(verb: keyof typeof actions, { workflow, id }: RunSummary): unknown {
  const [step, outcome] = actions[verb];
  const words = { title: `${verb} the run “${id}”`, verb: `${verb} the run` };
  return actionButton(
    verb,
    actionOf(words, [step], async (signal) => {
      const isChanged = await callWorkflows(verb.toLowerCase(), { workflow, id }, signal);
      if (state.runs) void openRuns({ ...state.runs.question });
      return isChanged
        ? `The run ${outcome}.`
        : 'Nothing was changed: the run has another status by now.';
    }),
  );
}
