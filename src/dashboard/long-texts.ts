// How a text of any length is shown. Wherever a page cuts one, a button opens the whole of it in a
// dialog, and every block of text can be copied.

import { html, nothing, type TemplateResult } from 'lit-html';
import { notice } from './parts.ts';
import { reasonOf } from './requests.ts';
import { type ShownText, state, update } from './state.ts';
import type { Tone } from './verdict.ts';
import { beginningOf, sentence, type TextLimits } from './words.ts';

export const inLists: TextLimits = { lengthMax: 100, linesMax: 1 };
/** A block has room for this much without scrolling, also on a phone. */
const inBlocks: TextLimits = { lengthMax: 200, linesMax: 10 };

/** For a cell of a list. */
export function cutText(title: string, text: string, { isCode = false } = {}): TemplateResult {
  const beginning = beginningOf(text, inLists);
  return html`${isCode ? html`<samp>${beginning}</samp>` : beginning}
    ${beginning === text ? nothing : showAllButton(title, () => text)}`;
}

export function showAllButton(title: string, read: () => string | Promise<string>): TemplateResult {
  return html`<button class="inline" @click=${() => show(title, read)}>Show all</button>`;
}

/** A string as it is, such as an error with its stack. */
export function textBlock(title: string, text: string | undefined, tone?: Tone): unknown {
  if (text === undefined) return nothing;
  const isLong = beginningOf(text, inBlocks) !== text;
  return html`<div class="block ${tone ?? ''}" role="group" aria-label=${title}>
    <header><h3>${title}</h3>${isLong ? showAllButton(title, () => text) : nothing}${copyButton(text, 'inline')}</header>
    <pre tabindex="0">${text}</pre>
  </div>`;
}

export function valueBlock(title: string, value: unknown): unknown {
  return textBlock(title, JSON.stringify(value, undefined, 2));
}

export function textDialog(): TemplateResult {
  return html`<dialog class="whole" aria-labelledby="text-title" closedby="any" @cancel=${close}>
    ${state.shownText && wholeView(state.shownText)}
  </dialog>`;
}

function wholeView({ title, text, error }: ShownText): TemplateResult {
  const waiting = error
    ? notice('warning', sentence(`The value was not read: ${error}`))
    : html`<p class="muted">Asking the cluster…</p>`;
  return html`<header>
      <h2 id="text-title">${title}</h2>
      ${text === undefined ? nothing : copyButton(text, '')}
      <button @click=${close}>Close</button>
    </header>
    ${text === undefined ? waiting : html`<pre tabindex="0">${text}</pre>`}`;
}

async function show(title: string, read: () => string | Promise<string>): Promise<void> {
  const asked: ShownText = { title };
  update({ shownText: asked });
  let shownText: ShownText;
  try {
    shownText = { title, text: await read() };
  } catch (error) {
    shownText = { title, error: reasonOf(error) };
  }
  if (state.shownText === asked) update({ shownText });
}

function close(): void {
  update({ shownText: undefined });
}

/** It stands in a header, and the element after that shows the text. */
function copyButton(text: string, className: string): TemplateResult {
  async function copy({ currentTarget }: Event): Promise<void> {
    const shown = (currentTarget as Element).parentElement?.nextElementSibling;
    try {
      await navigator.clipboard.writeText(text);
      update({ copiedText: text });
    } catch {
      // A page without HTTPS has no `navigator.clipboard`. If the older way fails too, the text is
      // at least selected.
      if (shown) getSelection()?.selectAllChildren(shown);
      // oxlint-disable-next-line typescript/no-deprecated -- nothing replaces it without HTTPS
      if (document.execCommand('copy')) update({ copiedText: text });
    }
  }
  const forget = (): void => update({ copiedText: undefined });
  return html`<button class=${className} aria-live="polite" @click=${copy} @blur=${forget}>${state.copiedText === text ? 'Copied' : 'Copy'}</button>`;
}
