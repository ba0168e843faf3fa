// "Why?": the findings of the cluster, and the panel of one partition. The words are the node's, as
// in `kommander explain`.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { Explanation, Finding, PartitionExplanation, PartitionOverview } from '../index.ts';
import { actionButton } from './action-dialog.ts';
import { moveLeader, split } from './actions.ts';
import { addressOf, hrefOf } from './address.ts';
import { searchedKeyView } from './key-search.ts';
import { linkOf } from './links.ts';
import { hrefWith, replaceAddress } from './navigation.ts';
import { icon, nodeName, notice, prose, proseWithData, table } from './parts.ts';
import { state } from './state.ts';
import { capitalized, formatBytes, formatInteger, formatLimits, sentence } from './words.ts';

/** Root causes come first; further findings are folded, so that the nodes stay in sight. */
const unfoldedMax = 3;

export function findingsView(unsortedFindings: readonly Finding[]): TemplateResult | undefined {
  if (unsortedFindings.length === 0) return undefined;
  // Notes come last. The problems keep the node's order, in which causes precede their effects.
  const isNote = ({ severity }: Finding): number => Number(severity === 'info');
  const findings = unsortedFindings.toSorted((one, other) => isNote(one) - isNote(other));
  const links = findings.map(linkView);
  const views = findings.map(
    ({ cause, severity, summary, evidence, nextStep }, at) => html`
      <details class=${severity} data-cause=${cause} ?open=${cause === 'quorum-lost' || (at < unfoldedMax && severity !== 'info')}>
        <summary>${icon(severity)}<b>${capitalized(summary, state.cluster?.nodes)}</b><small class="wide">${cause}</small>${links[at]}</summary>
        <div class="reasons">
          <div><h4>Evidence</h4><ul>${evidence.map((line) => html`<li>${proseWithData(line)}</li>`)}</ul></div>
          <div><h4>Next step</h4><p>${prose(nextStep)}</p></div>
        </div>
      </details>`,
  );
  return html`<div class="card findings">${views}</div>`;
}

/** A link to the current page, or to one that the token may not see, is left out. */
function linkView(finding: Finding): TemplateResult | undefined {
  const link = state.cluster && linkOf(finding, state.cluster);
  if (link === undefined || (link.needsFullAccess && state.access !== 'full')) return undefined;
  if (hrefOf(addressOf(link.href).path) === hrefOf(state.address.path)) return undefined;
  return html`<a href=${link.href}>${link.text}</a>`;
}

/** It is open while the address names a partition or a key. */
export function whyDialog(
  explanation: Explanation | undefined,
  splitObstacle: string | undefined,
): TemplateResult {
  const { partition, key } = state.address.query;
  return html`<dialog class="panel" aria-labelledby="why-title" closedby="any" @cancel=${close}>
    ${partition || key ? panel(explanation, splitObstacle) : nothing}
  </dialog>`;
}

function close(): void {
  replaceAddress(hrefWith({ partition: undefined, key: undefined, machine: undefined }));
}

function panel(
  explanation: Explanation | undefined,
  splitObstacle: string | undefined,
): TemplateResult {
  const { partition, findings = [] } = explanation ?? {};
  const { key } = state.address.query;
  const problem = state.staleReason ?? state.pageData.error;
  return html`
    <header>
      <h2 id="why-title">Partition ${partition?.partitionId}</h2>
      <button class="quiet" @click=${close}>Close</button>
    </header>
    ${key && state.cluster && searchedKeyView(state.cluster, partition !== undefined && !state.pageData.isOutdated)}
    ${problem && notice('warning', sentence(`No current answer: ${problem}`))}
    ${problem || explanation ? nothing : html`<p class="muted">Asking the nodes…</p>`}
    ${partition && answersView(partition)}
    ${findingsView(findings)}
    ${partition && actionsView(partition, splitObstacle)}`;
}

function answersView({ partitionId, answers, replicas }: PartitionExplanation): TemplateResult {
  const row = state.cluster?.partitions.find((each) => each.partitionId === partitionId);
  const stateBytes = row?.stateBytes;
  const answer = (text: string): unknown => proseWithData(sentence(text, state.cluster?.nodes));
  const rows = replicas.map(
    ({ nodeId, role, stopped, learners, term, lastIndex, commitIndex, lastApplied }) => {
      const part = learners.includes(nodeId) ? 'learner' : role.replace('preC', 'pre-c');
      return [
        nodeName(nodeId),
        stopped ? 'stopped' : part,
        ...[term, lastIndex, commitIndex, lastApplied].map(formatInteger),
      ];
    },
  );
  return html`
    <div><h3>Who leads?</h3><p>${answer(answers.leader)}</p></div>
    <div><h3>What do writes wait for?</h3><p>${answer(answers.writes)}</p></div>
    <div><h3>What keeps the log?</h3><p>${answer(answers.log)}</p></div>
    ${row && namedLogView(row)}
    ${stateBytes === undefined ? nothing : html`<div><h3>How large is its state?</h3><p>About ${formatBytes(stateBytes)}.</p></div>`}
    ${table([['Node', 'Role', 'Term', 'Last entry', 'Committed', 'Applied'], ...rows])}`;
}

function namedLogView(row: PartitionOverview): TemplateResult | undefined {
  const { name, keep, firstIndex, logBytes } = row;
  if (keep === undefined) return undefined;
  const extent =
    firstIndex === undefined || logBytes === undefined
      ? 'No replica has told its size.'
      : `It has ${formatBytes(logBytes)}, from index ${formatInteger(firstIndex)}.`;
  return html`<div><h3>Which log is it?</h3><p><code>${name}</code>. Retention: ${formatLimits(keep)}. ${extent}</p></div>`;
}

function actionsView(
  { partitionId, replicas }: PartitionExplanation,
  splitObstacle: string | undefined,
): TemplateResult | undefined {
  if (replicas.every(({ role }) => role !== 'leader')) return undefined;
  return html`${splitObstacle && html`<div><h3>Why can it not be split now?</h3><p>${prose(sentence(splitObstacle))}</p></div>`}
  <footer>
    ${actionButton('Move the leader', moveLeader(partitionId))}
    ${partitionId === 0 || splitObstacle ? nothing : actionButton('Split', split(partitionId))}
  </footer>`;
}
