// What has happened, newest first.
import { useEffect, useState } from "preact/hooks";
import { get, onEvents } from "./api.js";
import { clock, date } from "./format.js";
import { Cut, Fault, html, State, Table, Tabs } from "./ui.js";

const SHOWN_MAX = 1000;
const TOPICS = [
  ["all", "All"],
  ["job", "Jobs"],
  ["rank", "Ranks"],
  ["worker", "Workers"],
  ["master", "Masters"],
  ["site", "Sites"],
  ["anomaly", "Anomalies"],
  ["scaling", "Scaling"],
];
const LINKS = { master: "#/masters", site: "#/sites", anomaly: "#/events?anomaly", scaling: "#/workers" };

const columns = [
  {
    title: "Time",
    class: "slim",
    show: (event) => html`<time title=${date(event.time_ms)}>${clock(event.time_ms)}</time>`,
  },
  {
    title: "What",
    class: "name",
    show: (event) => html`
      <a href=${LINKS[event.topic] ?? `#/${event.topic === "worker" ? "workers" : "jobs"}/${encodeURIComponent(event.name)}`}>${event.name}</a>
      ${event.rank >= 0 && html` <small>rank ${event.rank}</small>`}`,
  },
  { title: "State", class: "slim", show: (event) => html`<${State} is=${event.state} />` },
  { title: "Why", class: "grows", show: (event) => html`<${Cut}>${event.message}<//>` },
];

export const EventTable = ({ events, tall }) => html`
  <${Table} label="Events" columns=${columns} rows=${events} tall=${tall} empty="Nothing has happened yet"
    id=${(event) => [event.index, event.topic, event.name, event.rank, event.state].join()} />`;

export function Events({ topic = "all" }) {
  const [{ events, error }, setState] = useState({});
  useEffect(() => {
    setState({});
    const query = topic === "all" ? "" : `&topic=${topic}`;
    get(`/api/v1/events?tail=${SHOWN_MAX}${query}`).then(
      (list) =>
        setState(({ events: newer = [] }) => ({
          events: [
            ...newer,
            ...list.events.reverse().filter((event) => event.index < (newer.at(-1)?.index ?? Infinity)),
          ],
        })),
      (fault) => setState({ error: fault }),
    );
    return onEvents((more) => {
      const wanted = more.filter((event) => topic === "all" || event.topic === topic);
      if (wanted.length)
        setState(({ events: old = [] }) => ({ events: [...wanted.reverse(), ...old].slice(0, SHOWN_MAX) }));
    });
  }, [topic]);
  return html`
    <div class="title"><h1>Events</h1></div>
    <${Tabs} items=${TOPICS} chosen=${topic} address=${(name) => `#/events?${name}`} label="Topic" />
    <${Fault} error=${error} />
    <${EventTable} events=${events} tall />`;
}
