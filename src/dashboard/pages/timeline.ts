// Draws the steps of a workflow run as bars on one time axis. Each bar is a phase of a step: an
// attempt, or the pause between two. A row expands to show the attempts of its step, and its
// values.

import { html, nothing, type TemplateResult } from 'lit-html';
import { repeat } from 'lit-html/directives/repeat.js';
import type { Phase, Timeline, TimelineStep } from '../../workflows/service/timeline.ts';
import { valueBlock } from '../long-texts.ts';
import { hrefWith, replaceAddress } from '../navigation.ts';
import { pager, relativeTime, tabs } from '../page-parts.ts';
import { icon } from '../parts.ts';
import { hasEnded, runHref } from '../run-actions.ts';
import { clusterNowMs, state } from '../state.ts';
import { type TimeScale, timeScaleOf } from '../time-scale.ts';
import type { Tone } from '../verdict.ts';
import { dateAndTime, formatDuration, formatInteger, pluralize, timeOfDay } from '../words.ts';

interface Drawing {
  readonly scale: TimeScale;
  /** Where to draw the end of an unfinished phase: now, or at the end of the run. */
  readonly endMs: number;
  readonly isFinished: boolean;
}

const undoPrefix = 'undo:';
const outcomes: Readonly<Record<Phase['outcome'], string>> = {
  done: 'succeeded',
  failed: 'failed',
  lost: 'lost, and may have taken effect',
  pause: 'pause before the next attempt',
  open: 'under way',
};

export function timelineView(run: Timeline): TemplateResult {
  const { steps, from, stepsMax, stepCount, narrowedCount } = run;
  const isNarrowed = state.address.query.steps === 'notable';
  const count = isNarrowed ? narrowedCount : stepCount;
  const pageHref = (to: number): string => hrefWith({ from: to > 0 ? String(to) : '', step: '' });
  const hasLater = from + steps.length < count;
  const tab = (text: string, name: string, count: number) => ({
    text,
    count,
    href: hrefWith({ steps: name, from: '', step: '' }),
    isCurrent: isNarrowed === (name !== ''),
  });
  const choices = [
    tab('All', '', stepCount),
    tab('Open, failed or undos', 'notable', narrowedCount),
  ];
  return html`<section>
    <header class="wrapping"><h2>Timeline</h2>${stepCount > stepsMax || isNarrowed ? tabs('Steps', choices) : nothing}</header>
    ${steps.length > 0 ? chartView(run) : html`<p class="card none">There is no ${isNarrowed ? 'such ' : ''}step.</p>`}
    ${pager(
      `${formatInteger(from + 1)}–${formatInteger(from + steps.length)} of ${formatInteger(count)}`,
      {
        First: from > 0 && pageHref(0),
        Earlier: from > 0 && pageHref(from - stepsMax),
        Later: hasLater && pageHref(from + stepsMax),
        Last: hasLater && pageHref(Math.floor((count - 1) / stepsMax) * stepsMax),
      },
    )}
    <small>
      ≈ Only the end of a first attempt is stored. Its bar begins where the step before has ended, which is
      too late for parallel steps. Hatched stretches are not to scale.
      ${run.hasContinued ? 'The run has continued as new, and its earlier steps are not kept.' : ''}
    </small>
  </section>`;
}

function chartView(run: Timeline): TemplateResult {
  const isFinished = hasEnded(run);
  const rows = rowsOf(run);
  const phases = rows.flatMap((row) => ('phases' in row ? row.phases : row));
  const endMs = Math.max(
    isFinished ? run.sinceMs : clusterNowMs(),
    ...phases.map((it) => it.fromMs),
  );
  const times = phases.flatMap(({ fromMs, untilMs = endMs }) => [fromMs, untilMs]);
  const [firstMs, lastMs] = [Math.min(endMs, ...times), Math.max(run.startedAtMs, ...times)];
  const drawing = { scale: timeScaleOf([firstMs, ...times]), endMs, isFinished };
  const folds = drawing.scale.collapsedPeriods.map(
    (fold) => html`<i class="fold" .style=${positionStyle(drawing, fold)}></i>`,
  );
  return html`<div class="card timeline">
    <div class="ruler">
      <small>Step</small>
      <div class="track"><small title=${dateAndTime(firstMs)}>${timeOfDay(firstMs)}</small><small>+ ${formatDuration(lastMs - firstMs)}</small></div>
      <small class="number">Took</small>
    </div>
    ${folds.length > 0 ? html`<div class="folds"><div class="track">${folds}</div></div>` : nothing}
    <ol aria-label="Steps">${repeat(
      rows,
      (row) => ('phases' in row ? row.name : ''),
      (row) => ('phases' in row ? stepView(row, drawing) : retryWaitView(row, drawing)),
    )}</ol>
  </div>`;
}

/** The steps of the page, and the wait for a retry if it lies among them. */
function rowsOf(run: Timeline): (TimelineStep | Phase)[] {
  const { steps, retryWait, from } = run;
  if (retryWait === undefined) return [...steps];
  const at = steps.findIndex(({ phases }) => phases.some((it) => it.fromMs >= retryWait.untilMs));
  const isOnOtherPage = at === -1 ? steps.length === run.stepsMax : at === 0 && from > 0;
  const rows: (TimelineStep | Phase)[] = [...steps];
  if (!isOnOtherPage)
    rows.splice(at === -1 ? rows.length : at, 0, { outcome: 'pause', ...retryWait });
  return rows;
}

function retryWaitView(wait: Phase, drawing: Drawing): TemplateResult {
  return html`<li><div class="step">
    <div class="label">
      ${icon('unknown')}<div>Wait for the retry <small>and earlier attempts</small></div>
    </div>
    <div class="track"><i class="phase pause" .style=${positionStyle(drawing, wait)}></i></div>
    <span class="number">${lengthOf([wait], drawing)}</span>
  </div></li>`;
}

function positionStyle(
  { scale, endMs }: Drawing,
  phase: Pick<Phase, 'fromMs' | 'untilMs'>,
): string {
  const [from, until] = [scale.positionOf(phase.fromMs), scale.positionOf(phase.untilMs ?? endMs)];
  return `--from: ${(100 * from).toFixed(2)}%; --width: ${(100 * (until - from)).toFixed(2)}%`;
}

function stepView(step: TimelineStep, drawing: Drawing): TemplateResult {
  const { name, kind, phases } = step;
  const isExpanded = state.address.query.step === name;
  const isUndo = name.startsWith(undoPrefix);
  const isWait = kind === 'sleep' || kind === 'signal' || kind === 'place';
  const bars = phases.map(
    (phase) => html`<i class="phase ${phase.outcome} ${phase.isStartUnknown ? 'fading' : ''}"
      .style=${positionStyle(drawing, phase)} title="${outcomes[phase.outcome]}, ${lengthOf([phase], drawing)}"></i>`,
  );
  const toggle = (): void => replaceAddress(hrefWith({ step: isExpanded ? '' : name }));
  return html`<li class="${isUndo ? 'undo' : ''} ${isWait ? 'wait' : ''}">
    <div class="step">
      <div class="label">
        ${icon(toneOf(step, drawing))}
        <div>
          <button aria-expanded=${isExpanded} @click=${toggle}>${isUndo ? html`<em>undo</em> ${name.slice(undoPrefix.length)}` : name}</button>
          <small>${notesOf(step, drawing)}</small>
        </div>
      </div>
      <div class="track" @click=${toggle}>${bars}</div>
      <span class="number">${lengthOf(phases, drawing)}</span>
    </div>
    ${isExpanded ? detailsView(step, drawing) : nothing}
  </li>`;
}

function toneOf({ status }: TimelineStep, { isFinished }: Drawing): Tone {
  if (status === 'done' || status === 'failed') return status === 'done' ? 'good' : 'critical';
  return isFinished ? 'unknown' : 'info';
}

function lengthOf(phases: readonly Phase[], { endMs }: Drawing): string {
  const [first, last] = [phases.find((it) => !it.isLengthUnknown), phases.at(-1)];
  if (last === undefined) return '';
  if (first === undefined) return 'unknown';
  return `${phases[0]?.isStartUnknown ? '≈ ' : ''}${formatDuration((last.untilMs ?? endMs) - first.fromMs)}`;
}

function notesOf(step: TimelineStep, { isFinished }: Drawing): unknown[] {
  const { kind, status, target, dueMs, failureCount, lostCount } = step;
  const isUnfinished = status !== 'done' && status !== 'failed';
  const [workflow = '', ...id] = target?.split('/') ?? [];
  const notes = [
    kind === 'child' && target
      ? html`<a href=${runHref({ workflow, id: id.join('/') })}>child ${workflow}</a>`
      : kind !== 'step' && `${kind} ${target ?? ''}`.trim(),
    kind === 'step' && failureCount > 0 && pluralize(failureCount, 'failed attempt'),
    lostCount && pluralize(lostCount, 'lost attempt'),
    step.isLate && 'succeeded late',
    isUnfinished && (isFinished ? 'not finished' : status),
    isUnfinished && !isFinished && dueMs && html`due ${relativeTime(dueMs)}`,
  ];
  return notes.filter(Boolean).map((note, at) => html`${at > 0 ? ' · ' : ''}${note}`);
}

function detailsView(step: TimelineStep, drawing: Drawing): TemplateResult {
  const { phases, status, error } = step;
  const attempts = phases
    .filter(({ outcome }) => outcome !== 'pause')
    .map(
      (phase) => html`<li>
        <time title=${dateAndTime(phase.untilMs ?? phase.fromMs)}>${timeOfDay(phase.untilMs ?? phase.fromMs)}</time>
        <b>${outcomes[phase.outcome]}</b> <small>${lengthOf([phase], drawing)}</small>
        ${phase.error && html`<pre>${problemText(`${phase.error.name}: ${phase.error.message}`, phase.error)}</pre>`}
      </li>`,
    );
  const hiddenCount = step.failureCount - phases.filter((it) => it.error).length;
  const isHeldUp = status === 'waiting' && step.kind === 'call' && error !== undefined;
  return html`<div class="opened">
    ${hiddenCount > 0 ? html`<small>${pluralize(hiddenCount, 'earlier attempt')} not shown</small>` : nothing}
    <ol aria-label="Attempts">${attempts}</ol>
    ${isHeldUp ? html`<pre>${error}</pre>` : nothing}
    <div class="blocks">${valueBlock('Input', step.input)}${valueBlock('Result', step.result)}</div>
  </div>`;
}

/**
 * An error, and what a run keeps of it besides its message. It keeps no stack.
 * @param headline mostly has the messages of the causes, which are then not repeated
 */
export function problemText(headline: string, problem: Phase['error']): string {
  const { code, refusal, fields, causes = [] } = problem ?? {};
  const properties = Object.entries({ code, refusal, ...fields });
  const causeLines = causes.map(({ name, message, code }) => {
    const cause = headline.includes(message) ? name : `${name}: ${message}`;
    return `  cause: ${cause}${code ? ` (${code})` : ''}`;
  });
  return [
    ...(headline ? [headline] : []),
    ...properties.flatMap(([name, value]) => (value === undefined ? [] : `  ${name}: ${value}`)),
    ...causeLines,
  ].join('\n');
}
