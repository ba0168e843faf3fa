// The page as a whole: draws it after every change of the state. This folder runs in the browser,
// and takes only types from others.

import { html, nothing, render, type TemplateResult } from 'lit-html';
import { guard } from 'lit-html/directives/guard.js';
import type { ClusterOverview } from '../index.ts';
import { actionDialog } from './action-dialog.ts';
import { eventsView } from './event-list.ts';
import { jobDialog } from './job-panel.ts';
import { nodesView } from './nodes.ts';
import { partitionsView } from './partitions.ts';
import { icon, notice } from './parts.ts';
import { plotsView } from './plots.ts';
import { refresh, signOut, startPolling } from './polling.ts';
import { recipesView } from './recipes.ts';
import { tokenKey } from './requests.ts';
import { runDialog, workflowsView } from './runs.ts';
import { servicesView } from './services.ts';
import { state } from './state.ts';
import { verdictOf } from './verdict.ts';
import { findingsView, whyDialog } from './why.ts';
import { age } from './words.ts';

const themeKey = 'kommander-theme';

// Not at once: drawing can cause events, such as the loss of the focus, that change the state
// again.
addEventListener('statechange', () => queueMicrotask(draw));
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  document.getElementById('filter')?.focus();
});
addEventListener('resize', draw);
applyTheme();
draw();
startPolling();

function draw(): void {
  const { tone, headline, detail } = verdictOf(state);
  document.title = `${state.signIn ? 'Sign in' : headline} · Kommander`;
  const overview = html`
    <div class="verdict ${tone}">
      ${icon(tone)}<div><h1 aria-live="polite">${headline}</h1><p>${detail}</p></div>
    </div>
    ${state.cluster && clusterView(state.cluster)}`;
  render(
    html`${topBar()}<main>${state.signIn ? signInForm() : overview}</main>${whyDialog()}${jobDialog()}${runDialog()}${actionDialog()}`,
    document.body,
  );
  for (const dialog of document.querySelectorAll('dialog')) {
    const isWanted = dialog.childElementCount > 0;
    if (isWanted && !dialog.open) dialog.showModal();
    if (!isWanted) dialog.close();
  }
  if (state.signIn) document.getElementById('token')?.focus();
}

function clusterView(cluster: ClusterOverview): TemplateResult {
  const { findings, partitions } = cluster;
  const plots = guard([state.points, state.pointedMs, state.staleReason && state.nowMs], plotsView);
  const title = findings.every(({ severity }) => severity === 'info') ? 'Notes' : 'Why?';
  return html`<div class="sections ${state.staleReason ? 'stale' : ''}">
    ${findings.length > 0 ? html`<section><header><h2>${state.staleReason ? 'Last known findings' : title}</h2></header>${findingsView(findings)}</section>` : nothing}
    ${partitions.length > 0 ? [nodesView(cluster), guard([cluster], () => servicesView(cluster)), plots, workflowsView(), recipesView(), partitionsView(cluster)] : nothing}
    ${state.events.length > 0 ? eventsView() : nothing}
  </div>`;
}

function topBar(): TemplateResult {
  const { cluster, staleReason, access, nowMs, answeredMs } = state;
  const source = staleReason
    ? html`<span class="source warning">Stale for ${age(nowMs - answeredMs)}</span>`
    : html`<span class="source info">Live from node ${cluster?.nodeId}</span>`;
  const leave = html`<button class="quiet" @click=${() => signOut('no-token')}>Sign out</button>`;
  return html`<header class="top">
    <img src="dashboard/icon.svg" alt="" width="24" height="24" />
    <b class=${cluster ? 'wide' : ''}>Kommander</b>
    <span class="muted wide">${cluster?.clusterId && `cluster ${cluster.clusterId.slice(0, 8)}`}</span>
    <span class="spacer"></span>
    ${cluster && source}
    ${cluster && access === 'read-only' ? html`<span class="tag">Read-only</span>` : nothing}
    ${cluster && sessionStorage.getItem(tokenKey) ? leave : nothing}
    <button class="quiet" aria-label="Light or dark" title="Light or dark" @click=${switchTheme}>
      <svg class="icon" viewBox="0 0 24 24"><path d="M21 14A9 9 0 1 1 10 3a8 8 0 0 0 11 11z" /></svg>
    </button>
  </header>`;
}

function signInForm(): TemplateResult {
  const submit = (event: Event): void => {
    event.preventDefault();
    const input = document.getElementById('token') as HTMLInputElement;
    sessionStorage.setItem(tokenKey, input.value.trim().replace(/\s+read-only$/, ''));
    input.value = '';
    void refresh();
  };
  return html`<form class="card sign-in" @submit=${submit}>
    <h1>Sign in</h1>
    <p class="muted">Enter a token of this node's HTTP API. It is kept in this tab only.</p>
    <label>Token <input id="token" type="password" required pattern="[ -~]+" /></label>
    <div role="alert">
      ${state.signIn === 'wrong-token' ? notice('critical', 'This node does not accept the token.') : nothing}
      ${state.signIn === 'keys-only' ? notice('critical', 'This token is for keys alone. Enter a full or read-only token.') : nothing}
    </div>
    ${isSecureContext ? nothing : notice('warning', 'This connection is not encrypted: others on the network can read the token.')}
    <button class="primary">Sign in</button>
  </form>`;
}

/** A choice is kept only while it differs from that of the system. */
function switchTheme(): void {
  const [usual, other] = matchMedia('(prefers-color-scheme: dark)').matches
    ? ['dark', 'light']
    : ['light', 'dark'];
  if ((localStorage.getItem(themeKey) ?? usual) === usual) localStorage.setItem(themeKey, other);
  else localStorage.removeItem(themeKey);
  applyTheme();
}

function applyTheme(): void {
  document.documentElement.style.colorScheme = localStorage.getItem(themeKey) ?? '';
}
