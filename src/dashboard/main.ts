// The entry point of the dashboard: follows the URL, and redraws after every change of the state.
// This folder runs in the browser, and imports only types from other folders.

import { html, render } from 'lit-html';
import { actionDialog } from './action-dialog.ts';
import { addressOf, hrefOf } from './address.ts';
import { keepFocus, trackFocus } from './focus.ts';
import { pageView, topBar } from './frame.ts';
import { textDialog } from './long-texts.ts';
import { restoreScrollAndFocus, trackScrollPositions } from './navigation.ts';
import { pageOf } from './pages/routes.ts';
import { refreshPage, startPolling } from './polling.ts';
import { signInForm } from './sign-in.ts';
import { mayShow, state, update } from './state.ts';
import { applyTheme } from './theme.ts';
import { verdictOf } from './verdict.ts';

// Drawing is deferred, because it can cause events, such as the loss of the focus, that change the
// state again.
addEventListener('statechange', () => queueMicrotask(draw));
addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof HTMLInputElement && event.target.type !== 'checkbox';
  if (event.key !== '/' || isTyping) return;
  event.preventDefault();
  document.getElementById('filter')?.focus();
});
addEventListener('resize', draw);
addEventListener('hashchange', followAddress);
applyTheme();
trackScrollPositions();
trackFocus();
followAddress();
startPolling();

function followAddress(): void {
  const address = addressOf(location.hash);
  const page = pageOf(address);
  const isSamePage = state.page && hrefOf(address.path) === hrefOf(state.address.path);
  const { answer } = state.pageData;
  // A running action keeps its dialog, which will show its result.
  const task = state.task?.phase === 'running' ? state.task : state.task?.stop.abort();
  update({
    address,
    page,
    pageData: isSamePage && page.read && answer !== undefined ? { answer, isOutdated: true } : {},
    selectedKeys: new Set(),
    task: task ?? undefined,
    shownText: undefined,
    ...(!isSamePage && { isArriving: true, scrollPx: 0, cursorId: undefined }),
  });
  void refreshPage();
}

function draw(): void {
  const { page, signIn, address, pageData, cluster } = state;
  if (page === undefined) return;
  const { tone, headline } = verdictOf(state);
  const isUrgent = address.path.length === 0 || tone === 'critical' || state.staleReason;
  document.title = `${signIn ? 'Sign in' : isUrgent ? headline : page.title} · Kommander`;
  render(
    html`${topBar()}<main>${signIn ? signInForm() : pageView(page)}</main>${actionDialog()}${textDialog()}`,
    document.body,
  );
  for (const dialog of document.querySelectorAll('dialog')) {
    const isWanted = dialog.childElementCount > 0;
    if (isWanted && !dialog.open) dialog.showModal();
    if (!isWanted) dialog.close();
  }
  if (signIn) document.getElementById('token')?.focus();
  else if (!state.isArriving) keepFocus();
  const isWaiting = page.read && mayShow(page) && (pageData.answer ?? pageData.error) === undefined;
  // `isArriving` is set from a navigation until the new page is first drawn with its data.
  if (!state.isArriving || !cluster || isWaiting) return;
  update({ isArriving: false });
  restoreScrollAndFocus();
}
