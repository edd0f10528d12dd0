//! Measures which cosine a text has by chance, so that scores mean the same with every model.
//!
//! Unrelated texts have about 0.1 with MiniLM and 0.8 with E5, and short or senseless ones have more than others. So
//! each vector is compared with those of fixed texts. Texts of the registry would not do: they may all have one subject.

use super::vector::Vector;

/// They have the forms of registered texts, and subjects that few agents have. Some are senseless, because to a model,
/// all words that it does not know are alike. So are all texts of a script that it does not know.
pub(super) const SAMPLES: [&str; 31] = [
    "prune roses: Cuts back the shrubs of a garden in spring",
    "polish telescope mirror: Grinds glass to a parabola",
    "glaze pottery: Mixes the coating for a clay vase",
    "tune piano: Adjusts the pitch of each string",
    "date fossil: Estimates the age of a bone",
    "Sonnet: Counts the syllables of a verse",
    "Sourdough: Says when the loaf has risen",
    "Glacier: Measures how thick the ice is",
    "Referee: Explains the rules of cricket",
    "tie knots: Teaches sailors the bowline",
    "xhtr bnmq plk",
    "knit sweater",
    "saddle horse",
    "Lighthouse",
    "Beekeeper",
    "jqv wkzp",
    "vmrk",
    "w4 j6",
    "q5z",
    "b9x 3v7",
    "Обрезает розы весной",
    "Настраивает пианино",
    "шдгк ывпр",
    "修剪玫瑰",
    "给钢琴调音",
    "测量冰川的厚度",
    "ばらのえだをきる",
    "장미 가지치기",
    "يقلم الورود",
    "Κλαδεύει τριαντάφυλλα",
    "गुलाब की छंटाई",
];

/// The closest samples are those of the same form. Several count, because one may share the subject.
const CLOSEST: usize = 4;

/// Above this, the model gives all these texts one vector, and differences are noise.
const CHANCE_MAX: f32 = 0.99;

/// The cosine that a vector has with unrelated texts.
pub(super) fn measure(text: &str, vector: &Vector, samples: &[Vector]) -> f32 {
    // Some models put what they cannot read close to everything, which would lower the scores of plain words.
    let form = form_of(text);
    let alike = SAMPLES.iter().zip(samples).filter(|(sample, _)| form_of(sample).is_none_or(|it| Some(it) == form));
    let mut cosines: Vec<_> = alike.filter_map(|(_, sample)| vector.cosine(sample)).collect();
    cosines.sort_by(|a, b| b.total_cmp(a));
    cosines.iter().take(CLOSEST).sum::<f32>() / CLOSEST as f32
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    OtherScript,
    Codes,
}

/// What a quarter of a text has in place of English letters.
fn form_of(text: &str) -> Option<Form> {
    let signs = || text.chars().filter(|c| c.is_alphanumeric());
    let has = |is: fn(&char) -> bool| 4 * signs().filter(is).count() >= signs().count();
    if has(|c| !c.is_ascii()) { Some(Form::OtherScript) } else { has(char::is_ascii_digit).then_some(Form::Codes) }
}

#[derive(Clone, Copy)]
pub(crate) struct Similarity {
    cosine: f32,
    chance: f32,
}

impl Similarity {
    /// The text's chance can only lower the task's. Some models put all descriptions closer together than any task.
    pub(super) fn between(task: &Vector, text: &Vector) -> Option<Self> {
        Some(Self { cosine: task.cosine(text)?, chance: task.chance.midpoint(text.chance).min(task.chance) })
    }

    /// From 0 for unrelated texts to 1 for equal ones. None if the model cannot tell the two from any others.
    pub(crate) fn beyond_chance(self) -> Option<f32> {
        (self.chance <= CHANCE_MAX).then(|| ((self.cosine - self.chance) / (1.0 - self.chance)).max(0.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_other_scripts_count_only_for_such_texts() {
        let [plain, unreadable] = [[1.0, 0.0], [0.0, 1.0]].map(|values| Vector::new(&values).unwrap());
        let samples = SAMPLES.map(|text| if text.is_ascii() { plain.clone() } else { unreadable.clone() });
        assert!(measure("фыва олдж", &unreadable, &samples) > 0.99);
        assert!(measure("book a café", &unreadable, &samples) < 0.01);
    }
}
