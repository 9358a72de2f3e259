/** The schemas that the routes of the archive share. */
import { z } from 'zod';
import { missing, model, texts, time, version } from '../../../common/base/data.js';
import { properties, whole } from '../../../common/clients/schemas.js';
import { GAP_REASONS, MESSAGE_BYTES_MAX, MESSAGE_KINDS } from '../../../integrations/archive/archive.js';
import { ORDERS } from '../../../integrations/archive/slices.js';
import { paging } from '../../control/paging.js';

export const DATE_MAX = 2 ** 48 - 1;

export const date = whole.max(DATE_MAX);

export const gaps = z
  .array(
    model('ArchiveGap', {
      fromMs: time,
      toMs: time,
      reason: z.enum(GAP_REASONS),
      nodes: texts.describe('The nodes whose messages may be missing.'),
      filters: texts.optional().describe('The filters that were recorded, if the reason is other-topics.'),
    }),
  )
  .describe('The times in the requested range for which messages may be missing. A later page can add some.');

const archivedMessage = model('ArchivedMessage', {
  id: z.string().describe('A UUID that sorts by the timestamp.'),
  topic: z.string(),
  clientid: z.string().nullable().describe('Null for a message of the API or of the broker.'),
  username: z.string().nullable(),
  timestamp: time,
  qos: z.int(),
  retain: z.boolean(),
  kind: z
    .enum(MESSAGE_KINDS)
    .optional()
    .describe('It is absent if an earlier release has recorded the message.'),
  properties,
  payloadBytes: z.int().describe('The length of the whole payload.'),
  payloadBase64: z.string(),
});

export const messagesQuery = z.object({
  filter: z.string().optional().describe('A topic or a topic filter. By default, all topics.'),
  clientId: z.string().min(1).optional(),
  fromMs: date.default(0).describe('The earliest timestamp, in milliseconds since 1970.'),
  toMs: date
    .default(DATE_MAX)
    .describe(
      'Only earlier timestamps match. Unless it is in the future, all queries of a range find the same messages.',
    ),
  order: z.enum(ORDERS).default('newest'),
  limit: paging.limit,
  cursor: z
    .string()
    .regex(
      /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/,
      'the cursor is not one that an earlier page has returned',
    )
    .optional()
    .describe('The cursor of the previous page.'),
  payloadBytesMax: whole
    .default(MESSAGE_BYTES_MAX)
    .describe('Payloads are cut to this length. By default, they are whole.'),
});

export const messagePage = model('ArchivedMessagePage', {
  items: z.array(archivedMessage),
  cursor: z
    .string()
    .optional()
    .describe('Continues the search, even after an empty page. It is absent at the end.'),
  reachedMs: time
    .optional()
    .describe('The timestamp up to which the search has come. It is absent at the end.'),
  gaps,
  missing,
  notes: texts.describe(
    'Sentences about the topics that the search leaves out, such as those that # does not match.',
  ),
});

export const tenantReport = model('ArchiveTenant', {
  tenant: z.string(),
  source: z.enum(['file', 'api']).optional().describe('It is absent if the tenant has no settings.'),
  filters: texts.describe('The list is empty while nothing is recorded.'),
  keepDays: z.number(),
  bytesMax: z.number().describe('The limit on each node.'),
  version,
  nodes: z.array(
    z.object({
      node: z.string(),
      isRecording: z.boolean(),
      bytes: z.number(),
      files: z.number(),
      oldestMs: time.optional(),
      newestMs: time.optional(),
      recordedMessages: z.number().describe('Since the start of the node.'),
      droppedMessages: z.number().describe('Since the start of the node.'),
      isDeleting: z.boolean().describe('True while some file still has messages that were deleted.'),
      hasApplied: z
        .boolean()
        .optional()
        .describe('Whether the node has the latest change. It is present if the request names a tenant.'),
      problem: z.string().optional(),
      unconfirmedLimits: z
        .object({ keepDays: z.number(), bytesMax: z.number() })
        .optional()
        .describe(
          'Lower limits from the configuration that would delete messages. A reload with `force` applies them.',
        ),
    }),
  ),
});

export const archiveReport = z.object({
  items: z.array(tenantReport),
  missing,
  left: texts.describe('The nodes that have been stopped or removed, and may have files.'),
  nowMs: time.describe("The date by this node's clock, from which the range of a search should be taken."),
});
