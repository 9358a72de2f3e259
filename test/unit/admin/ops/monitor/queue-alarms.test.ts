import { expect, it } from 'vitest';
import { fullQueuesProblem } from '../../../../../src/admin/ops/monitor/queue-alarms.js';

it.each([
  ['backend', 'backend'],
  ["-it's $(x)", `-- '-it'\\''s $(x)'`],
])('names the command that ends the session %s, quoted for a shell', (clientId, word) => {
  const { what, remedy } = fullQueuesProblem([
    { tenant: 'acme', clientId, remedy: '', failsPublishers: true },
  ]);
  expect(what).toContain(`publishers are refused because of "${clientId}"`);
  expect(remedy).toContain(`"shoalmq clients kick --end-session --tenant acme ${word}"`);
});
