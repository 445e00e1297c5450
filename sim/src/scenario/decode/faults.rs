//! Faults, of steps, rules and storms.

use std::ops::Range;

use toml::Spanned;

use super::super::Storm;
use super::super::fault::{
    Cutoff, Death, Direction, DiskEffect, DiskFault, Fault, FileClass, SlowLink, Stay, StormKind,
};
use super::super::period::{Offset, Period};
use super::super::raw;
use super::super::target::{Region, Regions, Target};
use super::{Decoder, MANY, place, text_span};

impl Decoder<'_> {
    pub(super) fn fault(&mut self, raw: raw::Step, verb: &str, at: Range<usize>) -> Option<Fault> {
        let lasts = self.parsed(&raw.lasts);
        let direction = self.parsed(&raw.direction).unwrap_or(Direction::Both);
        Some(match verb {
            "power_loss" => Fault::PowerLoss(self.death(&raw.power_loss, &raw)?),
            "crash" => Fault::Crash(self.death(&raw.crash, &raw)?),
            "restart" => Fault::Restart(self.target(&raw.restart)?),
            "pause" => Fault::Pause(Stay { target: self.target(&raw.pause)?, lasts }),
            "resume" => Fault::Resume(self.target(&raw.resume)?),
            "slow" => {
                let percent = self.number(&raw.percent, 1, 99).unwrap_or(75);
                Fault::Slow { target: self.target(&raw.slow)?, percent, lasts }
            }
            "crash_loop" => Fault::CrashLoop {
                target: self.target(&raw.crash_loop)?,
                times: self.number(&raw.times, 1, 1_000).unwrap_or(5),
                every: self.parsed(&raw.every).unwrap_or(Period::ms(300)),
            },
            "wipe" => Fault::Wipe(self.death(&raw.wipe, &raw)?),
            "wipe_replica" => Fault::WipeReplica(self.death(&raw.wipe_replica, &raw)?),
            "wipe_log" => Fault::WipeLog(self.death(&raw.wipe_log, &raw)?),
            "lose_log_end" => Fault::LoseLogEnd(self.death(&raw.lose_log_end, &raw)?),
            "transfer_leader" => {
                let region: Regions = self.parsed(&raw.transfer_leader)?;
                if region == Regions::One(Region::It) && !self.in_rule {
                    self.source.wrong(at.clone(), "\"it\" can be used only in a rule");
                }
                self.speaks_of_regions(at, &region);
                Fault::TransferLeader { region, to: self.target(&raw.to), back_after: self.parsed(&raw.back_after) }
            }
            "isolate" => Fault::Isolate(Cutoff { target: self.target(&raw.isolate)?, direction, lasts }),
            "starve" => Fault::Starve(Stay { target: self.target(&raw.starve)?, lasts }),
            "partition" => {
                let groups = raw.partition?.into_inner();
                let mut sides = Vec::new();
                for group in groups {
                    let mut side = Vec::new();
                    for target in group {
                        side.extend(self.target(&Some(target)));
                    }
                    sides.push(side);
                }
                let Ok([from, to]) = <[Vec<Target>; 2]>::try_from(sides) else {
                    self.source.wrong(at, "expected two groups of nodes, like [[\"n1\"], [\"n2\", \"n3\"]]");
                    return None;
                };
                if from.is_empty() || to.is_empty() {
                    self.source.wrong(at.clone(), "expected at least one node on each side");
                }
                if let Some(both) = from.iter().find(|target| to.contains(target)) {
                    self.source.wrong(at, format!("{both} is on both sides"));
                }
                Fault::Partition { from, to, direction, lasts }
            }
            "link" => return self.link(raw.link?),
            "clog" => Fault::Clog {
                target: self.target(&raw.clog)?,
                to: self.other_end(&raw.clog, &raw.to),
                direction,
                lasts,
            },
            "reset" => Fault::Reset { target: self.target(&raw.reset)?, to: self.other_end(&raw.reset, &raw.to) },
            "half_open" => {
                Fault::HalfOpen { target: self.target(&raw.half_open)?, to: self.other_end(&raw.half_open, &raw.to) }
            }
            "heal" => {
                if raw.heal.is_some_and(|heal| !heal.into_inner()) {
                    self.source.wrong(at, "expected `heal = true`, which ends all partitions");
                }
                Fault::Heal
            }
            "cut" => return self.cut(raw.cut?),
            "messages" => return self.messages(raw.messages?),
            "broker" => Fault::Broker(self.broker(raw.broker?)?),
            "disk" => return self.disk(raw.disk?),
            "clock" => {
                let clock = raw.clock?;
                let span = clock.span();
                let clock = clock.into_inner();
                let offset: Option<Offset> = self.parsed(&clock.offset);
                let drift = self.signed(&clock.drift_ppm, -500_000, 500_000);
                let freeze = self.parsed(&clock.freeze);
                if offset.is_none() && drift.is_none() && freeze.is_none() {
                    self.source.wrong(span.clone(), "expected `offset`, `drift_ppm`, `freeze` or several of them");
                }
                let node = self.required_target(&clock.node, span, "`node`");
                Fault::Clock {
                    node: node?,
                    offset: offset.unwrap_or_default(),
                    drift_ppm: drift.unwrap_or(0),
                    freeze,
                    lasts: self.parsed(&clock.lasts),
                }
            }
            _ => {
                let options = raw.option?;
                self.options(options.get_ref())?;
                let options = options.into_inner().into_iter();
                Fault::Option(options.map(|(name, value)| (name.into_inner(), value.into_inner())).collect())
            }
        })
    }

    fn death(&mut self, target: &raw::Text, raw: &raw::Step) -> Option<Death> {
        Some(Death { target: self.target(target)?, restart_after: self.parsed(&raw.restart_after) })
    }

    /// The node at the other end of a link.
    fn other_end(&mut self, one: &raw::Text, other: &raw::Text) -> Option<Target> {
        let target = self.target(other)?;
        if one.as_ref().is_some_and(|one| one.get_ref().parse::<Target>().as_ref() == Ok(&target)) {
            self.source.wrong(text_span(other), format!("expected another node than {target}: a link has two ends"));
        }
        Some(target)
    }

    fn link(&mut self, raw: Spanned<raw::Link>) -> Option<Fault> {
        let span = raw.span();
        let raw = raw.into_inner();
        let latency = self.parsed(&raw.latency);
        let bytes_per_second = self.number(&raw.bytes_per_second, 1_000, i64::MAX);
        let loss_percent = self.number(&raw.loss_percent, 1, 100);
        if raw.latency.is_none() && raw.bytes_per_second.is_none() && raw.loss_percent.is_none() {
            let message = "expected `latency`, `bytes_per_second`, `loss_percent` or several of them";
            self.source.wrong(span.clone(), message);
        }
        let node = self.required_target(&raw.node, span, "`node`");
        Some(Fault::Link(SlowLink {
            node: node?,
            to: self.other_end(&raw.node, &raw.to),
            direction: self.parsed(&raw.direction).unwrap_or(Direction::Both),
            latency,
            bytes_per_second,
            loss_percent: loss_percent.unwrap_or(0),
            lasts: self.parsed(&raw.lasts),
        }))
    }

    fn cut(&mut self, raw: Spanned<raw::Cut>) -> Option<Fault> {
        let span = raw.span();
        let raw = raw.into_inner();
        let kind = self.required_word(&raw.kind, span.clone(), "`kind`: the kind of request");
        let side = self.required_word(&raw.side, span, "`side`: request or answer");
        let from = self.target(&raw.from);
        let to = self.target(&raw.to);
        let nth = self.number(&raw.nth, 1, MANY).unwrap_or(1);
        let times = self.number(&raw.times, 1, MANY).unwrap_or(1);
        let late = self.parsed(&raw.late);
        Some(Fault::Cut { kind: kind?, side: side?, nth, times, late, from, to })
    }

    fn disk(&mut self, raw: Spanned<raw::Disk>) -> Option<Fault> {
        let span = raw.span();
        let raw = raw.into_inner();
        let node = self.required_target(&raw.node, span.clone(), "`node`");
        let op = self.required_word(&raw.op, span.clone(), "`op`: the disk operation");
        let effect = self.required_word(&raw.effect, span.clone(), "`effect`");
        let delay = self.parsed(&raw.delay);
        match (effect, delay) {
            (Some(DiskEffect::Slow), None) => {
                self.source.wrong(span, "expected `delay`: the extra time that each operation takes")
            }
            (Some(effect), Some(_)) if effect != DiskEffect::Slow => {
                self.source.wrong(text_span(&raw.delay), format!("`delay` applies to \"slow\", not to \"{effect}\""));
            }
            _ => {}
        }
        if let (Some(effect), Some(op)) = (effect, op)
            && let Some(only) = effect.only_with().filter(|only| *only != op)
        {
            self.source.wrong(text_span(&raw.op), format!("\"{effect}\" applies to \"{only}\", not to \"{op}\""));
        }
        if let Some(deadly) = effect.filter(DiskEffect::is_deadly) {
            for (word, at) in [("times", place(&raw.times)), ("for", place(&raw.lasts))] {
                if let Some(at) = at {
                    self.source.wrong(at, format!("`{word}` cannot be used with \"{deadly}\", which happens once"));
                }
            }
        }
        let files = self.parsed(&raw.files).unwrap_or(FileClass::Any);
        let nth = self.number(&raw.nth, 1, MANY).unwrap_or(1);
        let times = self.number(&raw.times, 1, MANY);
        let lasts = self.parsed(&raw.lasts);
        Some(Fault::Disk(DiskFault { node: node?, files, op: op?, nth, times, effect: effect?, delay, lasts }))
    }

    pub(super) fn storm(&mut self, raw: Spanned<raw::Storm>, number: usize) -> Option<Storm> {
        let span = raw.span();
        let raw = raw.into_inner();
        let name = self.unique("storm", raw.name, number, span.clone());
        let mut kinds = Vec::new();
        for kind in raw.kinds {
            let place = kind.span();
            if let Some(kind) = self.source.take(place.clone(), kind.get_ref().parse::<StormKind>()) {
                if kinds.contains(&kind) {
                    self.source.wrong(place, format!("{kind} is listed twice"));
                } else if self.nodes < kind.least_nodes() {
                    let (least, are) = (kind.least_nodes(), if self.nodes == 1 { "is one" } else { "are two" });
                    let least = if least == 2 { "two" } else { "three" };
                    self.source.wrong(place, format!("{kind} needs {least} nodes, and there {are}"));
                }
                kinds.push(kind);
            }
        }
        if kinds.is_empty() {
            self.source.wrong(span.clone(), format!("expected `kinds`: a list of {}", StormKind::WORDS.join(", ")));
        }
        let mut targets = Vec::new();
        for target in raw.targets {
            targets.extend(self.target(&Some(target)));
        }
        let from: Option<Period> = self.required_word(&raw.from, span.clone(), "`from`: when the storm begins");
        let until: Option<Period> = self.required_word(&raw.until, span.clone(), "`until`: when the storm ends");
        let every = self.parsed(&raw.every).unwrap_or(Period::ms(5_000));
        if every.ms == 0 {
            self.source.wrong(text_span(&raw.every), "expected a duration above 0");
        }
        let (from, until) = (from?, until?);
        if until <= from {
            self.source.wrong(span, "expected `until` after `from`");
        } else if (until.ms - from.ms) / every.ms.max(1) > 10_000 {
            self.source.wrong(span, "expected at most 10000 faults of a kind; make `every` longer");
        }
        Some(Storm { name, kinds, from, until, every, targets })
    }
}
