import { expect, it } from 'vitest';
import { messageOf, viewOf } from '../../../../src/common/clients/message-view.js';

it.each([
  [1_000, undefined],
  [20_000, 19_000],
])('shows the first 1,000 of %i user properties, and counts the others', (length, omittedUserProperties) => {
  const userProperties = Array.from({ length }, (_, at): [string, string] => [`${at}`, '']);
  const message = messageOf({ topic: 't', payloadBase64: '', properties: { userProperties } }, 0);
  // A client may send its properties in any order.
  message.properties = Buffer.concat([message.properties, Buffer.of(0x03, 0, 1, 0x78)]);
  const view = viewOf(message, 0, 0);
  expect(view.properties.userProperties).toHaveLength(1_000);
  expect(view.properties).toEqual({ contentType: 'x', userProperties: userProperties.slice(0, 1_000) });
  expect(view.omittedUserProperties).toBe(omittedUserProperties);
});
