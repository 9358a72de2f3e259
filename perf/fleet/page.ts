/** The results as one HTML page. It has no script and loads nothing, so it can be mailed or printed as it is. */
import { machineLine } from '../machine.js';
import { TRANSPORT_TITLES } from './scenes.js';
import { digits, type RowSummary, type Setting } from './summary.js';

const COLORS = ['#0b7bc1', '#e08a1e', '#3a9d6b', '#8d6bc4', '#cf5571', '#7d8b96', '#a08a3c', '#2aa7b0'];

const STYLE = `
:root { color-scheme: light dark; --faint: light-dark(#5b6770, #9aa7b1); --line: light-dark(#dde3e8, #333c44) }
body { font: 15px/1.45 system-ui, sans-serif; max-width: 76rem; margin: 2rem auto; padding: 0 1rem }
h1 { margin-bottom: .3rem } h2 { font-size: 1.05rem; margin: 0 0 .6rem }
header p, figcaption span, h2 code, .none { color: var(--faint) } h2 code { font-weight: 400; margin-left: .5rem }
header p { margin: .3rem 0 } ul { padding: 0; list-style: none; display: flex; flex-wrap: wrap; gap: .2rem 1.5rem }
li i { display: inline-block; width: .7rem; height: .7rem; margin-right: .4rem; border-radius: 2px }
section { border-top: 1px solid var(--line); padding: 1rem 0; break-inside: avoid }
.charts { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(21rem, 100%), 1fr)); gap: 1rem 2rem }
figure { margin: 0 } table { width: 100%; border-collapse: collapse; font-size: .9rem }
th { font-weight: 400; text-align: left; white-space: nowrap; padding-right: .6rem }
td.bar { width: 100% } td.value { text-align: right; min-width: 3rem; font-variant-numeric: tabular-nums }
svg { display: block; width: 100%; height: 16px } line { stroke: currentColor; stroke-width: 1.5 }
.remark { color: light-dark(#b3261e, #ff9a91); margin: .5rem 0 0; white-space: pre-wrap; overflow-wrap: anywhere }
`;

const escaped = (text: string) => text.replace(/[&<>"']/g, character => `&#${character.charCodeAt(0)};`);

type ColorOf = (broker: string) => string;

function chartOf({ row, brokers }: RowSummary, at: number, colorOf: ColorOf): string {
  const { label, unit } = row.figures[at]!;
  const most = Math.max(...brokers.map(({ ranges }) => ranges[at]?.high ?? 0), Number.MIN_VALUE);
  const share = (value: number) => `${((100 * Math.max(0, value)) / most).toFixed(1)}%`;
  const lines = brokers.map(({ broker, ranges }) => {
    const range = ranges[at];
    const name = `<th scope="row">${escaped(broker)}</th>`;
    if (range === undefined) return `<tr>${name}<td class="bar none" colspan="2">not measured</td></tr>`;
    const bar = `<rect width="${share(range.median)}" height="16" rx="2" fill="${colorOf(broker)}"/>`;
    const extremes = `<line x1="${share(range.low)}" x2="${share(range.high)}" y1="8" y2="8"/>`;
    const picture = `<svg aria-hidden="true">${bar}${extremes}</svg>`;
    return `<tr>${name}<td class="bar">${picture}</td><td class="value">${digits(range.median)}</td></tr>`;
  });
  return `<figure><figcaption>${label} <span>in ${unit}</span></figcaption><table>${lines.join('')}</table></figure>`;
}

function sectionOf(summary: RowSummary, colorOf: ColorOf): string {
  const { row, brokers } = summary;
  const remarks = brokers.flatMap(({ broker, remarks }) =>
    remarks.map(remark => `<p class="remark">${escaped(`${broker}: ${remark}`)}</p>`),
  );
  return `<section>
<h2>${row.title}, over ${TRANSPORT_TITLES[row.transport]}<code>${row.name}</code></h2>
<div class="charts">${row.figures.map((_, at) => chartOf(summary, at, colorOf)).join('\n')}</div>
${remarks.join('\n')}</section>`;
}

export function pageOf(setting: Setting, summaries: readonly RowSummary[]): string {
  const names = Object.keys(setting.versions);
  const colorOf: ColorOf = broker => COLORS[names.indexOf(broker) % COLORS.length]!;
  const legend = Object.entries(setting.versions).map(
    ([name, version]) =>
      `<li><i style="background:${colorOf(name)}"></i><b>${escaped(name)}</b> ${escaped(version)}</li>`,
  );
  const runs =
    setting.rounds === 1
      ? 'A bar shows one run.'
      : `A bar shows the median of ${setting.rounds} alternating runs, and its line their extremes.`;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>MQTT fleet benchmark, ${setting.date}</title>
<style>${STYLE}</style>
<header>
<h1>MQTT fleet benchmark</h1>
<p>${setting.date}. ${escaped(machineLine(setting.machine))}.</p>
<p>Clients speak MQTT 3.1.1 and send single messages of 24 bytes at QoS 1. A run measures ${setting.seconds} s after a warm-up of
${setting.warmup} s. Latency counts from the moment at which a message was due. ${runs} Shorter is better.</p>
<ul>${legend.join('')}</ul>
</header>
${summaries.map(summary => sectionOf(summary, colorOf)).join('\n')}
</html>
`;
}
