//! The services of a session, both visited and told, packed into one piece of memory.
//!
//! A visit consists of its stamp, the number of a URL that many sessions share (or its key and the whole
//! URL), the rest of the URL, and the packed ticket id: usually 49 bytes. Joining follows the rule in
//! [`castor_proto::delta`], but works on the packed form. Guarantees: reading returns what was written. Visits
//! that a change does not affect are copied unchanged. Each stored number counts as one use of its URL.

use std::cmp::Ordering;

use castor_proto::delta::{Entry, Joined, ServiceKey, ServiceUse, UseRef, join_list};
use castor_proto::ids::{ClaimId, TicketTime};

use crate::store::packed_id;
use crate::store::urls::{self, UrlTable};

/// Flags above the stamp: the URL is stored as a number; more text follows it.
const SHARED: u64 = 1 << 46;
const FOLLOWED: u64 = 1 << 47;
const STAMP: u64 = SHARED - 1;

/// Length of a stamp with its flags, and of a number, in bytes.
const STAMP_BYTES: usize = 6;
const NUMBER_BYTES: usize = 3;

/// The packed visits, told services and decision; empty if there are none.
#[derive(Default)]
pub(crate) struct PackedVisits(Box<[u8]>);

/// A value for one service.
type Of<V> = (ServiceKey, V);

/// The parts of one packed visit.
#[derive(Clone, Copy)]
struct UnpackedVisit<'d> {
    span: &'d [u8],
    stamp: TicketTime,
    place: VisitedUrl<'d>,
    ticket: &'d [u8],
}

#[derive(Clone, Copy)]
enum VisitedUrl<'d> {
    Shared { number: u32, rest: &'d str },
    Own { key: ServiceKey, url: &'d str },
}

struct Read<'d> {
    visits: Vec<UnpackedVisit<'d>>,
    told: Vec<(ServiceKey, TicketTime)>,
    decided: Option<ClaimId>,
}

struct Reader<'d>(&'d [u8]);

impl<'d> Reader<'d> {
    fn bytes(&mut self, count: usize) -> Option<&'d [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self, bytes: usize) -> Option<u64> {
        let mut number = [0; 8];
        number.get_mut(..bytes)?.copy_from_slice(self.bytes(bytes)?);
        Some(u64::from_le_bytes(number))
    }

    fn text(&mut self) -> Option<&'d str> {
        let length = self.number(2)?;
        std::str::from_utf8(self.bytes(length as usize)?).ok()
    }

    fn visit(&mut self) -> Option<UnpackedVisit<'d>> {
        let whole = self.0;
        let word = self.number(STAMP_BYTES)?;
        let place = if word & SHARED > 0 {
            let number = self.number(NUMBER_BYTES)? as u32;
            let rest = if word & FOLLOWED > 0 {
                self.text()?
            } else {
                ""
            };
            VisitedUrl::Shared { number, rest }
        } else {
            let key = ServiceKey(self.number(8)?);
            let url = self.text()?;
            VisitedUrl::Own { key, url }
        };
        let ticket = self.bytes(packed_id::packed_len(self.0)?)?;
        let span = whole.get(..whole.len() - self.0.len())?;
        Some(UnpackedVisit {
            span,
            stamp: word & STAMP,
            place,
            ticket,
        })
    }

    fn told_service(&mut self) -> Option<(ServiceKey, TicketTime)> {
        Some((ServiceKey(self.number(8)?), self.number(STAMP_BYTES)?))
    }
}

fn read(bytes: &[u8]) -> Read<'_> {
    let mut all = Read {
        visits: Vec::new(),
        told: Vec::new(),
        decided: None,
    };
    let mut reader = Reader(bytes);
    let Some([visits, told, decided]) = reader.bytes(3).and_then(|head| head.first_chunk()) else {
        return all;
    };
    all.visits = (0..*visits).map_while(|_| reader.visit()).collect();
    all.told = (0..*told).map_while(|_| reader.told_service()).collect();
    if *decided > 0 {
        let claim = reader.bytes(16).and_then(|bytes| bytes.first_chunk());
        all.decided = claim.map(|claim| ClaimId(*claim));
    }
    all
}

/// A visit that is being compared: packed, or from a change.
#[derive(Clone, Copy)]
struct Use<'d, 'u> {
    stamp: TicketTime,
    ticket: Ticket<'d>,
    /// The URL, in two parts.
    url: (&'u str, &'d str),
    source: Source<'d>,
}

#[derive(Clone, Copy)]
enum Ticket<'d> {
    Packed(&'d [u8]),
    Text(&'d str),
}

#[derive(Clone, Copy)]
enum Source<'d> {
    Held(&'d [u8]),
    News(&'d ServiceUse),
}

impl Ticket<'_> {
    fn text(&self) -> String {
        let mut text = String::new();
        match self {
            Self::Packed(bytes) => packed_id::unpack(bytes, &mut text),
            Self::Text(news) => text.push_str(news),
        }
        text
    }
}

impl Use<'_, '_> {
    fn url(&self) -> impl Iterator<Item = u8> {
        self.url.0.bytes().chain(self.url.1.bytes())
    }
}

/// The same order as for [`ServiceUse`]: by stamp, ticket, URL.
impl Ord for Use<'_, '_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let tickets = || self.ticket.text().cmp(&other.ticket.text());
        let urls = || self.url().cmp(other.url());
        self.stamp
            .cmp(&other.stamp)
            .then_with(tickets)
            .then_with(urls)
    }
}

impl PartialOrd for Use<'_, '_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Use<'_, '_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Use<'_, '_> {}

impl<'d> UnpackedVisit<'d> {
    /// The key of the service and the parts of its URL.
    fn place<'u>(&self, known: &'u UrlTable) -> (ServiceKey, &'u str, &'d str) {
        match self.place {
            VisitedUrl::Own { key, url } => (key, "", url),
            VisitedUrl::Shared { number, rest } => {
                let (key, url) = known.get(number).unwrap_or((ServiceKey(0), ""));
                (key, url, rest)
            }
        }
    }

    fn held<'u>(&self, known: &'u UrlTable) -> (ServiceKey, Use<'d, 'u>) {
        let (key, url, rest) = self.place(known);
        let held = Use {
            stamp: self.stamp,
            ticket: Ticket::Packed(self.ticket),
            url: (url, rest),
            source: Source::Held(self.span),
        };
        (key, held)
    }
}

fn news(news: &ServiceUse) -> Use<'_, '_> {
    Use {
        stamp: news.stamp,
        ticket: Ticket::Text(&news.ticket),
        url: ("", &news.url),
        source: Source::News(news),
    }
}

impl PackedVisits {
    /// Size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The claim that consumed the ticket, if it is known.
    pub(crate) fn decided(&self) -> Option<ClaimId> {
        match &*self.0 {
            [_, _, 0, ..] | [] => None,
            bytes => read(bytes).decided,
        }
    }

    /// Joins the lists of a change, and stores its decision. Returns by how many bytes the shared URLs grew,
    /// as estimated.
    pub(crate) fn join(
        &mut self,
        change: &Entry,
        decided: Option<ClaimId>,
        known: &mut UrlTable,
        done: &mut Joined,
    ) -> i64 {
        let packed = std::mem::take(&mut self.0);
        let held = read(&packed);
        let mut lists = Joined::default();
        let mut uses: Vec<_> = held.visits.iter().map(|visit| visit.held(known)).collect();
        let theirs = change.services.iter();
        let theirs: Vec<_> = theirs.map(|(key, used)| (*key, news(used))).collect();
        lists.services_dropped = join_list(&mut uses, &theirs, &mut lists);
        let mut told = held.told;
        join_list(&mut told, &change.told, &mut lists);
        done.changed |= lists.changed;
        done.services_dropped += lists.services_dropped;
        if !lists.changed && decided == held.decided {
            self.0 = packed;
            return 0;
        }
        let sources = uses.iter().map(|(key, used)| (*key, used.source));
        let sources: Vec<(ServiceKey, Source<'_>)> = sources.collect();
        let mut grown = 0;
        let bytes = write(&sources, &told, decided, known, &mut grown);
        for visit in &held.visits {
            let (key, ..) = visit.place(known);
            let at = sources.binary_search_by_key(&key, |(key, _)| *key).ok();
            let kept = at.and_then(|at| sources.get(at));
            if !matches!(kept, Some((_, Source::Held(_)))) {
                grown -= visit.give_back(known);
            }
        }
        // This copies the bytes, because an allocator leaves a shrunk buffer in its old, larger place.
        self.0 = Box::from(bytes.as_slice());
        grown
    }

    /// Releases the shared URLs when the session is deleted. Returns how many bytes this freed, as estimated.
    pub(crate) fn give_back(&self, known: &mut UrlTable) -> i64 {
        let held = read(&self.0);
        held.visits.iter().map(|v| v.give_back(known)).sum()
    }

    /// When a service was last visited; 0 if never.
    pub(crate) fn stamp(&self, key: ServiceKey, known: &UrlTable) -> TicketTime {
        let visits = read(&self.0).visits;
        let at = visits.binary_search_by_key(&key, |visit| visit.place(known).0);
        let visit = at.ok().and_then(|at| visits.get(at));
        visit.map_or(0, |visit| visit.stamp)
    }

    /// When any service was last visited; 0 if never.
    pub(crate) fn last_stamp(&self) -> TicketTime {
        let visits = read(&self.0).visits;
        visits.iter().map(|visit| visit.stamp).max().unwrap_or(0)
    }

    /// The visited and the told services, unpacked.
    pub(crate) fn unpack(&self, known: &UrlTable) -> (Vec<Of<ServiceUse>>, Vec<Of<TicketTime>>) {
        let held = read(&self.0);
        let whole = |visit: &UnpackedVisit<'_>| {
            let (key, url, rest) = visit.place(known);
            let used = ServiceUse {
                stamp: visit.stamp,
                ticket: Ticket::Packed(visit.ticket).text(),
                url: [url, rest].concat(),
            };
            (key, used)
        };
        (held.visits.iter().map(whole).collect(), held.told)
    }

    /// Calls `look` with the same lists, but with all texts in one buffer.
    pub(crate) fn seen<R>(
        &self,
        known: &UrlTable,
        look: impl FnOnce(Vec<(ServiceKey, UseRef<'_>)>, Vec<(ServiceKey, TicketTime)>) -> R,
    ) -> R {
        let held = read(&self.0);
        let mut texts = String::with_capacity(held.visits.len() * 160);
        let ends = held.visits.iter().map(|visit| {
            let (key, url, rest) = visit.place(known);
            packed_id::unpack(visit.ticket, &mut texts);
            let ticket = texts.len();
            texts.push_str(url);
            texts.push_str(rest);
            (key, visit.stamp, ticket, texts.len())
        });
        let ends: Vec<_> = ends.collect();
        let mut start = 0;
        let visits = ends.into_iter().map(|(key, stamp, middle, end)| {
            let ticket = texts.get(start..middle).unwrap_or_default();
            let url = texts.get(middle..end).unwrap_or_default();
            start = end;
            (key, UseRef { stamp, ticket, url })
        });
        look(visits.collect(), held.told)
    }
}

impl UnpackedVisit<'_> {
    fn give_back(&self, known: &mut UrlTable) -> i64 {
        let VisitedUrl::Shared { number, .. } = self.place else {
            return 0;
        };
        let freed = known.alone(number);
        known.give_back(number);
        freed
    }
}

fn write(
    visits: &[(ServiceKey, Source<'_>)],
    told: &[(ServiceKey, TicketTime)],
    decided: Option<ClaimId>,
    known: &mut UrlTable,
    grown: &mut i64,
) -> Vec<u8> {
    if visits.is_empty() && told.is_empty() && decided.is_none() {
        return Vec::new();
    }
    let counts = [visits.len(), told.len(), usize::from(decided.is_some())];
    let mut out = Vec::with_capacity(3 + visits.len() * 64 + told.len() * 14 + 16);
    out.extend(counts.map(|count| u8::try_from(count).unwrap_or(u8::MAX)));
    for (key, source) in visits.iter().take(usize::from(u8::MAX)) {
        match source {
            Source::Held(span) => out.extend_from_slice(span),
            Source::News(news) => *grown += write_visit(*key, news, known, &mut out),
        }
    }
    for (key, stamp) in told.iter().take(usize::from(u8::MAX)) {
        out.extend(key.0.to_le_bytes());
        push_stamp(*stamp, 0, &mut out);
    }
    if let Some(ClaimId(claim)) = decided {
        out.extend(claim);
    }
    out
}

fn write_visit(key: ServiceKey, news: &ServiceUse, known: &mut UrlTable, out: &mut Vec<u8>) -> i64 {
    let (url, rest) = urls::split(&news.url);
    let number = known.add_use(key, url);
    if let Some(number) = number {
        let followed = if rest.is_empty() { 0 } else { FOLLOWED };
        push_stamp(news.stamp, SHARED | followed, out);
        out.extend(number.to_le_bytes().into_iter().take(NUMBER_BYTES));
        if followed > 0 {
            push_text(rest, out);
        }
    } else {
        push_stamp(news.stamp, 0, out);
        out.extend(key.0.to_le_bytes());
        push_text(&news.url, out);
    }
    packed_id::pack(&news.ticket, out);
    number.map_or(0, |number| known.alone(number))
}

/// A stamp is at most [`castor_proto::limits::WALL_MAX`] when it arrives here.
fn push_stamp(stamp: TicketTime, bits: u64, out: &mut Vec<u8>) {
    let word = stamp.min(STAMP) | bits;
    out.extend(word.to_le_bytes().into_iter().take(STAMP_BYTES));
}

fn push_text(text: &str, out: &mut Vec<u8>) {
    // URLs are far shorter than this. A longer one would be cut between two characters.
    let text = text
        .get(..text.floor_char_boundary(usize::from(u16::MAX)))
        .unwrap_or_default();
    out.extend((text.len() as u16).to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

const _: () = assert!(castor_proto::limits::WALL_MAX <= STAMP);
const _: () = assert!(castor_proto::limits::SERVICES_MAX <= u8::MAX as usize);
const _: () = assert!(castor_proto::limits::SERVICE_URL_MAX <= u16::MAX as usize);
