// The form for the token. It leaves the address as it is, so the requested page appears after the
// user has signed in.

import { html, nothing, type TemplateResult } from 'lit-html';
import { notice } from './parts.ts';
import { refresh, signOut } from './polling.ts';
import { tokenKey } from './requests.ts';
import { state } from './state.ts';
import { malformedToken } from './token-problems.ts';

export function signInForm(): TemplateResult {
  const submit = (event: Event): void => {
    event.preventDefault();
    const input = document.getElementById('token') as HTMLInputElement;
    // A whole line of the file of tokens may be pasted.
    const token = input.value.trim().replace(/\s+read-only$/, '');
    input.value = '';
    const problem = malformedToken(token);
    if (problem !== undefined) return signOut(problem);
    sessionStorage.setItem(tokenKey, token);
    void refresh();
  };
  return html`<form class="card sign-in" @submit=${submit}>
    <h1>Sign in</h1>
    <p class="muted">Enter a token of this node's HTTP API. It is kept in this tab only.</p>
    <label>Token <input id="token" type="password" required /></label>
    <div role="alert">
      ${state.signIn?.problem && notice('critical', state.signIn.problem)}
    </div>
    ${isSecureContext ? nothing : notice('warning', 'This connection is not encrypted: others on the network can read the token.')}
    <button class="primary">Sign in</button>
  </form>`;
}
