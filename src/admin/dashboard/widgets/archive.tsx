/** The list of archived messages with its gaps. It is not refreshed by itself, because a search is costly. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { localText } from '../../../common/base/io/date-text.js';
import type { ArchivedMessage, ClusterGap, GapReason } from '../../../integrations/archive/archive.js';
import { inWholeSeconds } from '../../../integrations/archive/joined-gaps.js';
import { collectPages, followPages, type MessagePage } from '../../../integrations/archive/pages.js';
import { gapLine, isLoss } from '../../../integrations/archive/words.js';
import {
  conditionsOf,
  type FixedSearch,
  listOf,
  rangeParamOf,
  readerOf,
  useSearchPlace,
} from '../archive-search.js';
import { FIXED, usePagesWith } from '../loading.js';
import { useHasSeveralNodes } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { visible } from '../values/format.js';
import { ClientLink, Empty, Facts, Link, Name, NameLink } from './layout.js';
import { Payload, PayloadPreview, WillMark } from './payload.js';
import { PagedTable } from './table.js';

/** A list gets this much of each payload. A download and an export have the whole. */
const PAYLOAD_BYTES_MAX = 8 * 1024;
/** These gaps follow from the settings, so they are no warning. */
const EXPECTED: readonly GapReason[] = ['not-recording', 'other-topics', 'deleted', 'restored'];

export function Gaps(props: {
  readonly gaps: readonly ClusterGap[];
  readonly notes?: readonly string[] | undefined;
  readonly title: string;
}): VNode {
  const { notes = [], title } = props;
  const namesNodes = useHasSeveralNodes();
  const isExpected = ({ reason }: ClusterGap) => EXPECTED.includes(reason);
  const lineOf = (gap: ClusterGap) =>
    gapLine(isLoss(gap) && (namesNodes || !isExpected(gap)) ? gap : { ...gap, nodes: [] }, localText);
  const all = inWholeSeconds(props.gaps);
  const gaps = all.filter(isLoss).sort((one, other) => Number(isExpected(one)) - Number(isExpected(other)));
  return (
    <>
      {gaps.length > 0 && (
        <div class={gaps.every(isExpected) ? 'gaps muted' : 'gaps notice warn'} role="status">
          <strong>{title}</strong>
          <ul>
            {gaps.map(lineOf).map(line => (
              <li key={line}>{visible(line)}</li>
            ))}
          </ul>
        </div>
      )}
      {[...all.filter(gap => !isLoss(gap)).map(lineOf), ...notes].map(note => (
        <p key={note} class="gaps muted">
          Note: {visible(note)}
        </p>
      ))}
    </>
  );
}

export function ArchivedMessages(props: { readonly search: FixedSearch; readonly perPage: number }): VNode {
  const { search, perPage } = props;
  const { tenant, filter, clientId, order, range } = search;
  const placeOf = useSearchPlace(tenant);
  const paged = usePagesWith(
    listOf(search),
    perPage,
    FIXED,
    async (cursor, signal) => {
      const query = { tenant, filter, clientId, order, ...range, payloadBytesMax: PAYLOAD_BYTES_MAX };
      return collectPages(readerOf(query, signal), { limit: perPage, cursor });
    },
    rangeParamOf(search),
  );
  const topicCell = ({ topic }: ArchivedMessage) => (
    <NameLink {...placeOf({ ...conditionsOf(search), filter: topic })} text={topic} />
  );
  const clientCell = ({ clientid }: ArchivedMessage) =>
    clientid === null ? <span class="muted">API</span> : <ClientLink clientId={clientid} tenant={tenant} />;
  return (
    <PagedTable
      paged={paged}
      notice={
        <Gaps gaps={paged.data?.gaps ?? []} notes={paged.data?.notes} title="Messages may be missing" />
      }
      keyOf={({ id }) => id}
      columns={[
        { title: 'Time', cell: ({ timestamp }) => <time>{localText(timestamp)}</time> },
        { title: 'Topic', cell: topicCell, isNeededBy: ({ topic }) => topic !== filter },
        clientId === undefined && { title: 'From', cell: clientCell },
        { title: 'Payload', cell: message => <Contents message={message} tenant={tenant} /> },
      ]}
      empty={paged.data && <NoMessages search={search} page={paged.data} isFirst={paged.skipped === 0} />}
    />
  );
}

async function readWhole(tenant: string, { id, topic, timestamp }: ArchivedMessage): Promise<Uint8Array> {
  const query = { tenant, filter: topic, fromMs: timestamp, toMs: timestamp + 1 };
  let whole: ArchivedMessage | undefined;
  await followPages(readerOf(query, new AbortController().signal), {}, items => {
    whole ??= items.find(one => one.id === id);
  });
  if (whole === undefined)
    throw new Error('the message has been deleted, or its node does not answer; search again');
  return payloadOf(whole).bytes;
}

/** Renders the beginning of a payload, which unfolds to the whole message. */
function Contents({
  message,
  tenant,
}: {
  readonly message: ArchivedMessage;
  readonly tenant: string;
}): VNode {
  const [isOpen, setOpen] = useState(false);
  const payload = payloadOf(message);
  const { qos, retain, username, properties } = message;
  const facts = {
    QoS: `${qos}${retain ? ', with the retain flag' : ''}`,
    User: username === null ? undefined : <Name text={username} />,
    Properties: Object.keys(properties).length === 0 ? undefined : <Name text={JSON.stringify(properties)} />,
  };
  return (
    <details class="decoded archived" onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>
        {message.kind === 'will' && <WillMark />}
        <PayloadPreview payload={payload} />
      </summary>
      {isOpen && (
        <Payload topic={message.topic} payload={payload} readWhole={() => readWhole(tenant, message)} />
      )}
      {isOpen && <Facts facts={facts} />}
    </details>
  );
}

function NoMessages(props: {
  readonly search: FixedSearch;
  readonly page: MessagePage;
  readonly isFirst: boolean;
}): VNode {
  const { gaps, notes = [] } = props.page;
  const conditions = conditionsOf(props.search);
  const placeOf = useSearchPlace(props.search.tenant);
  const below = conditions.filter?.endsWith('#') === false && `${conditions.filter.replace(/\/$/, '')}/#`;
  return (
    <Empty title={`The archive has no ${props.isFirst ? 'such' : 'further'} message`}>
      {gaps.some(isLoss) && 'Messages may still have been published during the times above. '}
      {gaps.length + notes.length === 0 && 'It has no gap in this time. '}
      {below && props.isFirst && (
        <Link {...placeOf({ ...conditions, filter: below })}>
          Search for <Name text={below} />
        </Link>
      )}
    </Empty>
  );
}
