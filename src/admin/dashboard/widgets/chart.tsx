import type { VNode } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import type { TimeRange } from '../../../integrations/archive/archive.js';

export interface Line {
  readonly label: string;
  readonly values: readonly (number | null)[];
  /** A colour that is legible on a light and on a dark background, as `#rrggbb`. */
  readonly colour: string;
}

interface ChartProps {
  readonly label: string;
  readonly atMs: readonly number[];
  readonly lines: readonly Line[];
  readonly format: (value: number) => string;
  /** True for the values of single messages. They get points, and an axis that need not begin at 0. */
  readonly isMeasured?: boolean;
  /** The time that the chart spans. By default, it is that of the values. */
  readonly range?: TimeRange;
  /** The times for which values may be missing. They are shaded. */
  readonly gaps?: readonly TimeRange[];
  /** Gets the time across which the operator has dragged. */
  readonly onZoom?: (range: TimeRange) => void;
}

export const [TEAL, VIOLET, RED] = ['#15a0b5', '#8b6cf0', '#e5534b'];

const HEIGHT = 180;
const POINTS_MIN = 12;
const SECONDS_MIN = 10;
const DAY_SECONDS = 86_400;
const DIGIT_PIXELS = 7;
/** The width of the longest label of a time, which is centred on the end of the axis. */
const LABEL_PIXELS_MAX = '22:10:05.50'.length * DIGIT_PIXELS;
const DRAG_PIXELS_MIN = 5;
const GAP_PIXELS_MIN = 3;
const GAP_COLOUR = '#e6a23c40';
const AXIS = {
  stroke: '#7d8b99',
  font: '12px system-ui, sans-serif',
  grid: { stroke: '#7d8b9922', width: 1 },
  ticks: { show: false },
};

function shade(plot: uPlot, gaps: readonly TimeRange[]): void {
  const { ctx, bbox } = plot;
  const widthMin = GAP_PIXELS_MIN * devicePixelRatio;
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  ctx.beginPath();
  for (const { fromMs, toMs } of gaps) {
    const [left, right] = [plot.valToPos(fromMs / 1000, 'x', true), plot.valToPos(toMs / 1000, 'x', true)];
    ctx.rect(left, bbox.top, Math.max(widthMin, right - left), bbox.height);
  }
  ctx.fillStyle = GAP_COLOUR;
  ctx.fill();
  ctx.restore();
}

function time(seconds: number, hasSeconds: boolean): string {
  return new Date(seconds * 1000).toLocaleTimeString('en-GB', { timeStyle: hasSeconds ? 'medium' : 'short' });
}

function day(seconds: number): string {
  return new Date(seconds * 1000).toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric' });
}

/** Returns the label of a tick on an axis whose ticks are `step` seconds apart. */
function tick(seconds: number, step: number): string {
  if (step < 1) return time(seconds, true) + seconds.toFixed(2).slice(-3);
  return step >= DAY_SECONDS || time(seconds, true) === '00:00:00' ? day(seconds) : time(seconds, step < 60);
}

function moment(seconds: number): string {
  return day(seconds) === day(Date.now() / 1000)
    ? time(seconds, true)
    : `${day(seconds)}, ${time(seconds, false)}`;
}

function optionsOf(
  { lines, format, isMeasured, range, gaps = [], onZoom }: ChartProps,
  width: number,
): uPlot.Options {
  const zoom = (plot: uPlot) => {
    const { left, width: pixels } = plot.select;
    const msAt = (position: number) => 1000 * plot.posToVal(position, 'x');
    if (pixels > 0) onZoom?.({ fromMs: msAt(left), toMs: msAt(left + pixels) });
  };
  return {
    width,
    height: HEIGHT,
    padding: [10, LABEL_PIXELS_MAX / 2, 0, 0],
    cursor: onZoom
      ? { y: false, drag: { x: true, setScale: false, dist: DRAG_PIXELS_MIN } }
      : { y: false, drag: { x: false }, sync: { key: 'time' } },
    hooks: { drawAxes: [plot => shade(plot, gaps)], setSelect: [zoom] },
    scales: {
      // Without a span of its own, a single point would get an axis of years.
      x: {
        range: (_, min, max) =>
          range
            ? [Math.min(range.fromMs / 1000, range.toMs / 1000 - 1), range.toMs / 1000]
            : [Math.min(min, max - SECONDS_MIN), max],
      },
      y: isMeasured ? {} : { range: (_, _min, max) => [0, Math.max(4, (max ?? 0) * 1.1)] },
    },
    axes: [
      {
        ...AXIS,
        size: 30,
        space: 90,
        values: (_, ticks, _axis, _space, step) => ticks.map(at => tick(at, step)),
      },
      {
        ...AXIS,
        size: (_, texts) => 16 + DIGIT_PIXELS * Math.max(4, ...(texts ?? []).map(text => text.length)),
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      { label: 'Time', value: (_, at) => (at === null ? '' : moment(at)) },
      ...lines.map(({ label, colour }, index) => ({
        label,
        stroke: colour,
        fill: `${colour}${isMeasured ? '00' : '1a'}`,
        width: 2,
        // The second line often equals the first, which then shows through the gaps.
        dash: index === 1 ? [6, 6] : [],
        points: isMeasured ? { size: 5, fill: colour } : { show: false },
        // Without a cursor, the legend shows the latest values.
        value: ({ data }: uPlot, value: number | null, line: number, cursor: number | null) => {
          const shown = cursor === null ? data[line]?.at(-1) : value;
          return typeof shown === 'number' ? format(shown) : '–';
        },
      })),
    ],
  };
}

/** Renders lines over time. The labels and colours of the lines, the range and the gaps must not change. */
export function Chart(props: ChartProps): VNode {
  const holder = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  useEffect(() => {
    const element = holder.current!;
    const chart = new uPlot(optionsOf(props, element.clientWidth), [], element);
    plot.current = chart;
    const resizing = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    resizing.observe(element);
    return () => {
      resizing.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(() => {
    const { atMs, lines } = props;
    // The time before the first sample is left out, so that the chart of a young cluster fills its width.
    const first = Math.min(
      lines[0]!.values.findIndex(value => value !== null),
      atMs.length - POINTS_MIN,
    );
    const shown = <T,>(values: readonly T[]) => values.slice(Math.max(0, first));
    plot.current!.setData([shown(atMs).map(ms => ms / 1000), ...lines.map(({ values }) => shown(values))]);
    plot.current!.setLegend({});
  }, [props.atMs]);
  return <div class="chart" ref={holder} role="img" aria-label={props.label} />;
}
