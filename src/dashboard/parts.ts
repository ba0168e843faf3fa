// Small pieces that several views use. Values in a template become text or attributes, never
// markup.

import { html, type TemplateResult } from 'lit-html';
import { state } from './state.ts';
import type { Tone } from './verdict.ts';

const circle = 'M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20';
/** Each tone has a shape of its own, so that nothing depends on colour. */
const shapes: Readonly<Record<Tone, string>> = {
  good: `${circle}M7.5 12.5l3 3 6-6.5`,
  info: `${circle}M12 11v6M12 7.5v.1`,
  warning: 'M12 3 2 21h20zM12 10v4M12 17.5v.1',
  critical: 'M8 2h8l6 6v8l-6 6H8l-6-6V8zM12 7v6M12 17v.1',
  unknown: `${circle}M8 12h8`,
};
const colourCount = 5;

export function icon(tone: Tone): TemplateResult {
  return html`<svg class="icon ${tone}" viewBox="0 0 24 24" role="img" aria-label=${tone}>
    <path d=${shapes[tone]} />
  </svg>`;
}

/** A node's id, in the colour that it has everywhere. */
export function nodeName(nodeId: string, text = nodeId): TemplateResult {
  const at = state.cluster?.nodes.findIndex((node) => node.nodeId === nodeId) ?? 0;
  return html`<span class="name colour-${at % colourCount}" title=${nodeId}>${text}</span>`;
}

/** Renders text between two backticks as code. A single backtick stays. */
export function prose(text: string, quoted = /`([^`]+)`/): readonly unknown[] {
  return text.split(quoted).map((part, at) => (at % 2 === 0 ? part : html`<code>${part}</code>`));
}

/** As `prose`, for a text that may quote the application's data: only commands become code. */
export function proseWithData(text: string): readonly unknown[] {
  return prose(text, /`(kommander [^`]+)`/);
}

/** A string is `prose`. A text with the user's own words is given as a template. */
export function notice(tone: Tone, text: string | TemplateResult): TemplateResult {
  const content = typeof text === 'string' ? prose(text) : text;
  return html`<p class="notice ${tone}">${icon(tone)}<span>${content}</span></p>`;
}

/** The first row has the titles. */
export function table([titles = [], ...rows]: readonly (readonly unknown[])[]): TemplateResult {
  return html`<div class="table"><table>
    <thead><tr>${titles.map((title) => html`<th>${title}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr>${row.map((cell) => html`<td>${cell}</td>`)}</tr>`)}</tbody>
  </table></div>`;
}
