// The list of recent events.

import { html, type TemplateResult } from 'lit-html';
import { icon } from './parts.ts';
import { state } from './state.ts';
import { formatAge, timeOfDay } from './words.ts';

export function eventsView(): TemplateResult {
  const items = state.events.map(
    ({ atMs, tone, text }) => html`<li>
      <span class="muted number">${timeOfDay(atMs)}</span>${icon(tone)}<span>${text}</span>
      <small>${formatAge(state.nowMs - atMs)} ago</small>
    </li>`,
  );
  return html`<section>
    <header><h2>Recent events</h2></header>
    <ol class="card events" tabindex="0" aria-label="Recent events">${items}</ol>
  </section>`;
}
