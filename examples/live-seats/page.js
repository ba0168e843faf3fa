// The page draws only what the live query says, also after its own clicks.

import { createServiceClient } from 'kommander/client';

const urls = ['http://127.0.0.1:7101', 'http://127.0.0.1:7102', 'http://127.0.0.1:7103'];
/** @type {import('kommander/client').RemoteService<typeof import('./theatre.ts').theatre>} */
const theatre = createServiceClient({ urls }).service('theatre');

const parameters = new URLSearchParams(location.search);
const show = parameters.get('show') ?? 'hamlet';
const guest = parameters.get('guest') ?? `Guest ${Math.floor(Math.random() * 10_000)}`;
const [title, hall, status, problem] = document.querySelectorAll('h1, #hall, #status, #problem');
title.textContent = show;

const buttons = ['A', 'B', 'C', 'D', 'E'].flatMap((row) =>
  [1, 2, 3, 4, 5, 6, 7, 8].map((number) => {
    const button = document.createElement('button');
    button.textContent = `${row}${number}`;
    button.disabled = true;
    button.onclick = () => choose(button);
    return hall.appendChild(button);
  }),
);

/** @param {{ textContent: string, ariaPressed: string | null }} button */
async function choose({ textContent: seat, ariaPressed }) {
  const command = ariaPressed === 'true' ? theatre.cancel : theatre.book;
  try {
    const { refusal } = await command.attempt({ show, seat, guest });
    problem.textContent = refusal === 'TAKEN' ? `Somebody else has just taken ${seat}.` : '';
  } catch (error) {
    problem.textContent = String(error);
  }
}

theatre.taken.follow(show).subscribe(({ answer: taken, isCurrent, error }) => {
  if (!isCurrent) {
    status.textContent = `The seats are not up to date. ${error?.message ?? 'Connecting…'}`;
    return;
  }
  for (const button of buttons) {
    const owner = taken.get(button.textContent);
    button.disabled = owner !== undefined && owner !== guest;
    button.ariaPressed = String(owner === guest);
    button.title = owner ?? '';
  }
  status.textContent = `${buttons.length - taken.size} seats are free. You are ${guest}.`;
});
