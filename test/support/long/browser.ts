/** With these arguments Chromium needs no GPU, and makes no requests of its own. */
export const QUIET = [
  '--disable-gpu',
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
];
