// Small charts of resource usage over the last hours. There are no charts if the node keeps no history.

import { get } from "./api.js";
import { drawing } from "./dom.js";

const REFRESH = 60000;

/** The response of `/x/history`, at most a minute old; `null` if the nodes keep no history. */
export class History {
  #answer = null;
  #askedAt = 0;
  #isMissing = false;

  constructor(onChange) {
    this.onChange = onChange;
  }

  /** The last response. A newer one is fetched when it is due. */
  current() {
    if (!this.#isMissing && Date.now() - this.#askedAt > REFRESH) {
      this.#askedAt = Date.now();
      get("/x/history?since=6h&step=360").then(
        (answer) => { this.#answer = answer; this.onChange(); },
        (error) => { this.#isMissing = error.status === 404 || error.status === 403; },
      );
    }
    return this.#answer;
  }

  /** Points `{at, cpu, memory}` of a node. */
  node(name) {
    const node = this.current()?.nodes.find((node) => node.name === name);
    return node?.points.map(([at, cpu, memory]) => ({ at, cpu, memory })) ?? [];
  }

  /** The points of a service: the sum over its containers on all nodes. */
  service(stack, name) {
    const sums = new Map();
    for (const node of this.current()?.nodes ?? []) {
      for (const container of node.containers) {
        if (container.stack !== stack || container.service !== name) continue;
        for (const [at, [cpu, memory]] of container.points) {
          const sum = sums.get(at) ?? { at, cpu: 0, memory: 0 };
          sums.set(at, { at, cpu: sum.cpu + cpu, memory: sum.memory + memory });
        }
      }
    }
    return [...sums.values()].sort((a, b) => a.at - b.at);
  }
}

/** A line chart over time. `limit` is the top of the scale, and defaults to the highest value. */
export function line(points, field, label, limit = 0) {
  const [width, height] = [240, 40];
  const values = points.map((point) => point[field]);
  const top = Math.max(limit, ...values, 1);
  const [first, last] = [points[0]?.at ?? 0, points.at(-1)?.at ?? 1];
  const place = (point) => {
    const x = ((point.at - first) / Math.max(1, last - first)) * width;
    return `${x.toFixed(1)},${(height - 1 - (point[field] / top) * (height - 3)).toFixed(1)}`;
  };
  // A single sample is a level, and would otherwise look like a decline.
  const drawn = points.length === 1 ? [points[0], { ...points[0], at: first + 1 }] : points;
  const path = drawn.map(place).join(" ");
  return drawing("svg", { class: "chart", viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
    drawing("polygon", { points: `0,${height} ${path} ${width},${height}` }),
    drawing("polyline", { points: path, "vector-effect": "non-scaling-stroke" }));
}
